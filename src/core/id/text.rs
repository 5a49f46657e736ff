//! The text of a name. Names are compared many times for each reading, so short ones are compared as numbers.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;

/// Bytes of a text that needs no allocation.
const SHORT_MAX: usize = 22;

/// A text that is cheap to clone. It is ordered and hashed as a `str` is.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Text(Held);

#[derive(Clone, PartialEq, Eq)]
enum Held {
    /// The bytes of the text, then zeros.
    Short { len: u8, bytes: [u8; SHORT_MAX] },
    /// More than [`SHORT_MAX`] bytes.
    Long(Arc<str>),
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        let mut bytes = [0; SHORT_MAX];
        let Some(used) = bytes.get_mut(..text.len()) else { return Self(Held::Long(text.into())) };
        used.copy_from_slice(text.as_bytes());
        Self(Held::Short { len: text.len() as u8, bytes })
    }
}

impl Deref for Text {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        match &self.0 {
            // SAFETY: these bytes are a copy of a whole `str`, and nothing changes them.
            Held::Short { len, bytes } => unsafe { str::from_utf8_unchecked(&bytes[..usize::from(*len)]) },
            Held::Long(text) => text,
        }
    }
}

impl Ord for Text {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let head = |bytes: &[u8; SHORT_MAX]| u128::from_be_bytes(*bytes.first_chunk().expect("16 of 22"));
        let tail = |bytes: &[u8; SHORT_MAX]| u64::from_be_bytes(*bytes.last_chunk().expect("8 of 22"));
        match (&self.0, &other.0) {
            (Held::Short { len, bytes }, Held::Short { len: other_len, bytes: other }) => {
                head(bytes).cmp(&head(other)).then_with(|| (tail(bytes), len).cmp(&(tail(other), other_len)))
            }
            _ => (**self).cmp(other),
        }
    }
}

impl PartialOrd for Text {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for Text {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (**self).hash(state);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn texts_of_any_length_compare_as_strings_do(start in "a{0,24}", a in "[\0abü]{0,3}", b in "[\0abü]{0,3}") {
            let (a, b) = (start.clone() + &a, start + &b);
            let (text_a, text_b) = (Text::from(a.as_str()), Text::from(b.as_str()));
            prop_assert_eq!(&*text_a, a.as_str());
            prop_assert_eq!((text_a.cmp(&text_b), text_a == text_b), (a.cmp(&b), a == b));
        }
    }
}
