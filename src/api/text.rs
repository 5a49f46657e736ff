//! Texts for people that the gateway and the command line have in common.

use std::error::Error;
use std::fmt::{Display, Write as _};
use std::io;
use std::time::Duration;

/// An error with its causes, each said once.
pub fn chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            let _ = write!(text, ": {more}");
        }
        cause = error.source();
    }
    text
}

/// The first error of type `E` among an error and its causes.
pub fn cause<'a, E: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a E> {
    let mut chain = std::iter::successors(Some(error), |error| {
        // `source` of an I/O error skips the error that it wraps.
        match error.downcast_ref().and_then(io::Error::get_ref) {
            Some(inner) => Some(inner as &dyn Error),
            None => (*error).source(),
        }
    });
    chain.find_map(|error| error.downcast_ref())
}

/// `a, b and 3 more`: the first `listed_max` names, and how many others there are.
pub fn first_few(names: impl IntoIterator<Item = impl Display>, listed_max: usize) -> String {
    let mut names = names.into_iter();
    let listed: Vec<String> = names.by_ref().take(listed_max).map(|name| name.to_string()).collect();
    listed.join(", ") + &and_more(names.count() as u64)
}

/// The end of a list that leaves out `count` names.
pub fn and_more(count: u64) -> String {
    if count == 0 { String::new() } else { format!(" and {count} more") }
}

/// `1 gateway`, `2 gateways`.
pub fn counted(count: u64, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}

/// A duration in its largest unit that shows two digits or more.
pub fn duration(time: Duration) -> String {
    let ms = time.as_millis();
    match ms {
        0..1000 => format!("{ms} ms"),
        1000..10_000 => format!("{:.1} s", time.as_secs_f64()),
        10_000..120_000 => format!("{} s", ms / 1000),
        120_000..7_200_000 => format!("{} min", ms / 60_000),
        7_200_000..172_800_000 => format!("{} h", ms / 3_600_000),
        _ => format!("{} d", ms / 86_400_000),
    }
}
