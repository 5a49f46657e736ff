//! All decoding of text: it is UTF-8, unless a byte order mark or the user says otherwise. Nothing is guessed.

use std::borrow::Cow;
use std::fmt;
use std::io::Read;
use std::ops::Deref;
use std::str::{FromStr, Utf8Error};

use encoding_rs::UTF_8;
use encoding_rs_io::DecodeReaderBytesBuilder;
use serde::{Deserialize, Serialize};

/// An encoding of the WHATWG Encoding Standard, named by any of its labels. The default is UTF-8.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Encoding(&'static encoding_rs::Encoding);

/// A text that is no label of an encoding.
#[derive(Debug, thiserror::Error)]
#[error("{0:?} names no encoding: write one such as utf-8, windows-1252, windows-1251, shift_jis or utf-16le")]
pub struct UnknownEncoding(String);

/// A decoded message.
pub struct Text<'a> {
    text: Cow<'a, str>,
    /// Whether it had bytes that are not valid in its encoding. Each has become U+FFFD.
    pub has_stray_bytes: bool,
}

/// A name or a unit of a source's message is not valid in the source's encoding.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0} has a byte that is not valid text; if its device sends no UTF-8, give the source its encoding, as in \
     encoding = \"windows-1252\""
)]
pub struct StrayByte(pub String);

impl Encoding {
    /// Decodes a message. A byte order mark goes before this encoding.
    pub fn decode(self, bytes: &[u8]) -> Text<'_> {
        let (text, _, has_stray_bytes) = self.0.decode(bytes);
        Text { text, has_stray_bytes }
    }

    pub fn is_utf8(&self) -> bool {
        self.0 == UTF_8
    }

    /// The encoding that a text's byte order mark names, if it has one.
    pub(crate) fn of_mark(head: &[u8]) -> Option<Self> {
        encoding_rs::Encoding::for_bom(head).map(|(encoding, _)| Self(encoding))
    }

    /// Transcodes a stream to UTF-8, without its byte order mark. UTF-8 passes as it is, with its stray bytes.
    pub(crate) fn transcode<R: Read>(self, input: R) -> impl Read + use<R> {
        let encoding = (!self.is_utf8()).then_some(self.0);
        DecodeReaderBytesBuilder::new().encoding(encoding).utf8_passthru(true).strip_bom(true).build(input)
    }

    /// Whether a part of what [`Encoding::transcode`] gives was valid in this encoding.
    pub(crate) fn was_valid(self, transcoded: &[u8]) -> bool {
        str::from_utf8(transcoded).is_ok_and(|text| self.is_utf8() || !has_replacement(text))
    }
}

impl Default for Encoding {
    fn default() -> Self {
        Self(UTF_8)
    }
}

impl FromStr for Encoding {
    type Err = UnknownEncoding;

    fn from_str(label: &str) -> Result<Self, UnknownEncoding> {
        let encoding = encoding_rs::Encoding::for_label_no_replacement(label.as_bytes());
        encoding.map(Self).ok_or_else(|| UnknownEncoding(label.to_owned()))
    }
}

impl TryFrom<String> for Encoding {
    type Error = UnknownEncoding;

    fn try_from(label: String) -> Result<Self, UnknownEncoding> {
        label.parse()
    }
}

impl From<Encoding> for String {
    fn from(encoding: Encoding) -> Self {
        encoding.to_string()
    }
}

impl fmt::Display for Encoding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.name())
    }
}

impl Deref for Text<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        &self.text
    }
}

/// Strict UTF-8, without its byte order mark.
pub fn utf8(bytes: &[u8]) -> Result<&str, Utf8Error> {
    let mark = encoding_rs::Encoding::for_bom(bytes).filter(|(encoding, _)| *encoding == UTF_8);
    str::from_utf8(&bytes[mark.map_or(0, |(_, length)| length)..])
}

/// Decodes a text whose encoding no setting names.
pub fn decode(bytes: &[u8]) -> Text<'_> {
    Encoding::default().decode(bytes)
}

/// Whether a part of a [`Text`] has the character that stands for a stray byte.
pub fn has_replacement(text: &str) -> bool {
    text.contains(char::REPLACEMENT_CHARACTER)
}
