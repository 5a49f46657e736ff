//! Arguments with several values, which are measured one after another.

use std::fmt;
use std::str::FromStr;

/// Values separated by commas.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct List<T>(pub Vec<T>);

/// A part of a [`List`] that cannot be parsed.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{part:?}: {error}")]
pub(crate) struct ListError<E> {
    part: String,
    error: E,
}

impl<T: FromStr<Err: fmt::Display>> FromStr for List<T> {
    type Err = ListError<T::Err>;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let values = text.split(',').map(|part| {
            part.trim().replace('_', "").parse().map_err(|error| ListError { part: part.to_owned(), error })
        });
        values.collect::<Result<Vec<T>, _>>().map(Self)
    }
}
