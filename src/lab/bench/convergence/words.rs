//! Numbers of gateways and regions as they stand in a sentence.

/// Such as `1,000 gateways`.
pub(super) fn gateways(count: usize) -> String {
    if count == 1 { "1 gateway".to_owned() } else { format!("{} gateways", with_commas(count)) }
}

/// Such as `ten regions`.
pub(super) fn regions(count: usize) -> String {
    if count == 1 { "one region".to_owned() } else { format!("{} regions", spelled(count)) }
}

/// A number in letters up to ten, and in digits above.
pub(super) fn spelled(count: usize) -> String {
    const SMALL: [&str; 11] = ["no", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine", "ten"];
    SMALL.get(count).map_or_else(|| with_commas(count), |word| (*word).to_owned())
}

pub(super) fn with_commas(count: usize) -> String {
    if count < 1000 { count.to_string() } else { format!("{},{:03}", with_commas(count / 1000), count % 1000) }
}
