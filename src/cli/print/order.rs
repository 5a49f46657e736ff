//! Natural sort order: gw-2 before gw-10.

use std::cmp::Ordering;

/// Compares names, and numbers within them by their value.
pub(crate) fn natural(a: &str, b: &str) -> Ordering {
    parts(a).cmp(parts(b)).then_with(|| a.cmp(b))
}

/// Splits a name into alternating text and numbers.
fn parts(name: &str) -> impl Iterator<Item = (&str, u128)> {
    let mut rest = name;
    std::iter::from_fn(move || {
        let digits = rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len());
        let end = rest[digits..].find(|c: char| !c.is_ascii_digit()).map_or(rest.len(), |end| digits + end);
        let part = (&rest[..digits], rest[digits..end].parse().unwrap_or(u128::MAX));
        let more = !rest.is_empty();
        rest = &rest[end..];
        more.then_some(part)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_sorted_by_value() {
        let mut names = ["gw-10", "gw-2", "gw-2a", "eu-gw-1", "gw", "gw-1"];
        names.sort_by(|a, b| natural(a, b));
        assert_eq!(names, ["eu-gw-1", "gw", "gw-1", "gw-2", "gw-2a", "gw-10"]);
    }
}
