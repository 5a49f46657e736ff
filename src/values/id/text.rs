//! The text of a name. Names are compared many times for each reading, so short ones are compared as numbers.

use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::num::NonZeroU64;
use std::ops::Deref;
use std::sync::Arc;

/// Maximum length of a string stored inline, in bytes.
const SHORT_MAX: usize = 23;

/// A text that is cheap to clone. It is ordered and hashed as a `str` is.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Text(Repr);

#[derive(Clone, PartialEq, Eq)]
enum Repr {
    Short(Short),
    /// More than [`SHORT_MAX`] bytes.
    Long(Arc<str>),
}

/// The bytes of a text, then zeros, and in the last byte one more than its length.
///
/// They are held as words, since a processor stalls when it reads a word that was just copied in smaller parts.
#[derive(Clone, Copy, PartialEq, Eq)]
#[repr(C)]
struct Short(u64, u64, NonZeroU64);

impl Short {
    /// Numbers that are ordered as the texts are.
    #[inline(always)]
    fn rank(self) -> (u64, u64, u64) {
        (u64::from_be(self.0), u64::from_be(self.1), u64::from_be(self.2.get()))
    }
}

impl From<&str> for Text {
    #[inline]
    fn from(text: &str) -> Self {
        if text.len() > SHORT_MAX {
            return Self(Repr::Long(text.into()));
        }
        let mut words = [[0; 8]; 3];
        let bytes = words.as_flattened_mut();
        bytes[..text.len()].copy_from_slice(text.as_bytes());
        bytes[SHORT_MAX] = text.len() as u8 + 1;
        let [first, second, last] = words.map(u64::from_ne_bytes);
        Self(Repr::Short(Short(first, second, NonZeroU64::new(last).expect("its last byte is not zero"))))
    }
}

impl Deref for Text {
    type Target = str;

    #[inline]
    fn deref(&self) -> &str {
        match &self.0 {
            Repr::Short(short) => {
                // SAFETY: three words without padding are 24 bytes.
                let bytes = unsafe { &*std::ptr::from_ref(short).cast::<[u8; SHORT_MAX + 1]>() };
                // SAFETY: these bytes are a copy of a whole `str`, and nothing changes them.
                unsafe { str::from_utf8_unchecked(&bytes[..usize::from(bytes[SHORT_MAX]).wrapping_sub(1)]) }
            }
            Repr::Long(text) => text,
        }
    }
}

impl Ord for Text {
    #[inline(always)]
    fn cmp(&self, other: &Self) -> Ordering {
        match (&self.0, &other.0) {
            (Repr::Short(one), Repr::Short(other)) => one.rank().cmp(&other.rank()),
            _ => compare_long(self, other),
        }
    }
}

/// Not inlined, so that the comparison of short texts can be.
#[inline(never)]
fn compare_long(one: &Text, other: &Text) -> Ordering {
    (**one).cmp(other)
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

    #[test]
    fn a_text_takes_three_words() {
        assert_eq!(size_of::<Text>(), 24);
    }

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
