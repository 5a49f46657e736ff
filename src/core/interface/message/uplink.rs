//! Messages on the link between a metered region and its hub (M3 to M5).

use std::time::Duration;

use miniz_oxide::deflate::core::{CompressorOxide, TDEFLFlush, compress_to_output, create_comp_flags_from_zip_params};
use miniz_oxide::inflate::decompress_to_vec_with_limit;
use serde::{Deserialize, Serialize};

use crate::data::base64_bytes;
use crate::data::system::Chains;
use crate::interface::message::gossip::Rest;
use crate::interface::message::{Message, UplinkMessage};

/// Time between the batches of a site. It is just below two keepalive intervals, so a batch saves every other keepalive.
pub const BATCH_INTERVAL: Duration = Duration::from_secs(48);
/// The best compression of deflate. Batches are small and rare.
const LEVEL: i32 = 9;
/// The preset dictionary of every batch, with the most common strings. Part of the wire format.
const DICTIONARY: &[u8] = include_bytes!("uplink_dictionary.txt");

/// Makes the link an uplink, and asks for the entries that the sender lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UplinkSync {
    /// A filter of the entries that the sender holds. If absent, the sender does not need the link, and the receiver
    /// closes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<Rest>,
    /// True if both ends send at once, and keep the timers of other links between regions (M8).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prompt: bool,
}

/// Number and sum of the fingerprints of the entries that both ends are to hold, and what the sender has of the history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UplinkDigest {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entries: Option<(u64, u64)>,
    /// The chains of the site's only gateway, as far as the sender holds them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history: Option<Chains>,
}

/// Messages, one on each line, deflated.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UplinkBatch {
    #[serde(with = "base64_bytes")]
    pub data: Vec<u8>,
    /// True if the receiver should flush its own batch too.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub poll: bool,
    /// The number of a site's poll that follows long batches. The hub returns it in its answer (M9).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub echo: Option<u32>,
}

impl UplinkBatch {
    /// A batch of these messages.
    pub(crate) fn of(messages: &[Message], poll: bool) -> Self {
        let mut text = Vec::new();
        for message in messages {
            message.encode(&mut text);
            text.push(b'\n');
        }
        Self { data: if text.is_empty() { text } else { deflate(&text) }, poll, echo: None }
    }

    /// Decodes the messages, up to `bytes_max` bytes in total.
    pub fn messages(&self, bytes_max: usize) -> Result<Vec<Message>, String> {
        if self.data.is_empty() {
            return Ok(Vec::new());
        }
        let text = inflate(&self.data, bytes_max)
            .ok_or_else(|| format!("a batch is not deflated, or has more than {bytes_max} bytes"))?;
        let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
        let messages = lines.map(|line| match Message::decode(line).map_err(|error| error.to_string())? {
            Message::Uplink(UplinkMessage::UplinkBatch(_)) | Message::Session(_) => {
                Err("a batch holds no batch, and nothing that opens or closes a link".to_owned())
            }
            message => Ok(message),
        });
        messages.collect()
    }
}

/// Raw deflate that may refer to the dictionary. The library has no call for that, so the dictionary is compressed first, up to
/// the end of a byte, and that part is left out.
fn deflate(text: &[u8]) -> Vec<u8> {
    let mut compressor = Box::new(CompressorOxide::new(create_comp_flags_from_zip_params(LEVEL, -15, 0)));
    compress_to_output(&mut compressor, DICTIONARY, TDEFLFlush::Sync, |_| true);
    let mut data = Vec::new();
    compress_to_output(&mut compressor, text, TDEFLFlush::Finish, |part| {
        data.extend_from_slice(part);
        true
    });
    data
}

/// Reverses `deflate`, by putting the dictionary in a stored block (RFC 1951, 3.2.4) before the data.
fn inflate(data: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let length = u16::try_from(DICTIONARY.len()).ok()?;
    let stream = [&[0][..], &length.to_le_bytes(), &(!length).to_le_bytes(), DICTIONARY, data].concat();
    let mut text = decompress_to_vec_with_limit(&stream, bytes_max.saturating_add(DICTIONARY.len())).ok()?;
    Some(text.split_off(DICTIONARY.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::Hash;

    fn digest() -> Message {
        UplinkMessage::UplinkDigest(UplinkDigest { entries: Some((1, 2)), history: None }).into()
    }

    #[test]
    fn the_dictionary_is_that_of_the_wire_format_and_makes_usual_messages_short() {
        assert_eq!(Hash::of(DICTIONARY).short(), "710025b65e84");
        let mut text = Vec::new();
        digest().encode(&mut text);
        assert!(UplinkBatch::of(&[digest()], false).data.len() < text.len() / 2);
    }

    #[test]
    fn a_batch_gives_back_its_messages_unless_it_is_too_long_nested_or_garbage() {
        let many = vec![digest(); 1000];
        let batch = UplinkBatch::of(&many, false);
        assert!(batch.data.len() < 1000);
        assert_eq!(batch.messages(1 << 20), Ok(many));
        assert!(batch.messages(10_000).unwrap_err().contains("more than 10000 bytes"));
        assert_eq!(UplinkBatch::of(&[], true).messages(0), Ok(Vec::new()));
        assert!(UplinkBatch::of(&[UplinkMessage::UplinkBatch(batch).into()], false).messages(1 << 20).is_err());
        assert!(UplinkBatch { data: vec![0xff; 9], poll: false, echo: None }.messages(1 << 20).is_err());
    }
}
