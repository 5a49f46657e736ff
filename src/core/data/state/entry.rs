//! One entry of the replicated map: a key with its newest value and stamp.
//!
//! A value is kept as the exact JSON text its origin wrote: it is forwarded, compared, fingerprinted and
//! put into snapshot bodies byte for byte, so nodes of different versions never disagree about it.

use core::fmt::NumBuffer;
use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use triomphe::{Arc, HeaderSlice};

use crate::data::hlc::Hlc;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::Reading;
use sensorctl_values::reading::json::write_part;
use sensorctl_values::reading::row::Fields;
use sensorctl_values::reading::usual::RawReading;

/// The key of an entry: an origin and one of its channels. Only the origin writes it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// The single writer.
    pub origin: NodeId,
    /// The sensor, or a system channel.
    pub channel: Channel,
}

impl Key {
    /// The key of `channel` at `origin`.
    pub fn new(origin: NodeId, channel: Channel) -> Self {
        Self { origin, channel }
    }

    /// The key by reference.
    pub fn borrowed(&self) -> KeyRef<'_> {
        KeyRef { origin: &self.origin, channel: &self.channel }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.origin, self.channel)
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

/// A key whose names are borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRef<'a> {
    /// The single writer.
    pub origin: &'a NodeId,
    /// The sensor, or a system channel.
    pub channel: &'a Channel,
}

impl KeyRef<'_> {
    /// An owned copy of the key.
    pub fn to_key(self) -> Key {
        Key::new(self.origin.clone(), self.channel.clone())
    }
}

impl fmt::Display for KeyRef<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.origin, self.channel)
    }
}

/// Longest value, in bytes of JSON text.
pub(crate) const VALUE_BYTES_MAX: usize = 64 * 1024;

/// Why a value was refused. Nothing was stored; the peer that sent it is at fault.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ValueError {
    /// More than [`VALUE_BYTES_MAX`] bytes.
    #[error("value has {0} bytes; at most {VALUE_BYTES_MAX} are allowed")]
    TooLong(usize),
    /// A line break or another control character between tokens: a value is one line.
    #[error("value contains a control character")]
    Control,
    /// The value does not match the channel's type.
    #[error("value of {channel} is malformed: {why}")]
    Malformed { channel: String, why: String },
}

/// JSON text of at most [`VALUE_BYTES_MAX`] bytes on one line. Cheap to clone.
#[derive(Clone)]
pub struct Value(Arc<HeaderSlice<Option<Fields>, str>>);

impl Value {
    /// Parses the text once, for all who need its [fields](Self::fields).
    fn new(json: &str) -> Self {
        let fields = Fields::at_start(json).filter(|(_, rest)| rest.is_empty()).map(|(fields, _)| fields);
        Self(Arc::from_header_and_str(fields, json))
    }

    /// Writes `value` as JSON.
    ///
    /// # Panics
    /// If it cannot be written as JSON, which none of our own types can cause.
    pub fn of<T: Serialize>(value: &T) -> Self {
        Self::new(&serde_json::to_string(value).expect("our own types are JSON"))
    }

    /// The value at the start of a text, and what follows it.
    pub fn at_start(text: &str) -> Option<(Self, &str)> {
        if let Some((fields, rest)) = Fields::at_start(text) {
            let json = &text[..text.len() - rest.len()];
            return Some((Self(Arc::from_header_and_str(Some(fields), json)), rest));
        }
        let (json, rest) = text.split_at(end_of_json(text)?);
        Some((Self::new(json.trim_ascii_start()), rest))
    }

    /// The exact text.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0.slice
    }

    /// Whether the JSON text contains the name of a field, or a part of it. If not, the value lacks that field.
    ///
    /// Few values have the fields that callers look for, so this search saves decoding every reading on the node's thread.
    /// A bare name may also match within a string, so the caller decodes what matches.
    #[inline]
    pub fn mentions(&self, field: &str) -> bool {
        self.as_str().contains(field)
    }

    /// The time and the positions of the other main fields, if the text is a [`RawReading`], as nearly all readings are.
    #[inline]
    pub fn fields(&self) -> Option<&Fields> {
        self.0.header.as_ref()
    }

    /// Reads the text as `T`.
    ///
    /// # Errors
    /// What `serde_json` says, when the text is not a `T`.
    pub fn read<'a, T: Deserialize<'a>>(&'a self) -> Result<T, serde_json::Error> {
        serde_json::from_str(self.as_str())
    }

    /// Reads the text as a reading; `None` if it is not one.
    pub fn reading(&self) -> Option<Reading> {
        RawReading::of(self.as_str()).map(Reading::from).or_else(|| self.read().ok())
    }

    /// Checks the bounds that every value keeps.
    ///
    /// # Errors
    /// [`ValueError`] if it is too long or spans lines.
    pub fn check(&self) -> Result<(), ValueError> {
        let text = self.as_str();
        if text.len() > VALUE_BYTES_MAX {
            return Err(ValueError::TooLong(text.len()));
        }
        // Without an early exit, one instruction checks many bytes.
        if text.bytes().fold(u8::MAX, u8::min) < 0x20 {
            return Err(ValueError::Control);
        }
        Ok(())
    }
}

/// Where the JSON at the start of a text ends.
#[inline(never)]
fn end_of_json(text: &str) -> Option<usize> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<&RawValue>();
    values.next()?.ok().map(|_| values.byte_offset())
}

impl From<&RawValue> for Value {
    fn from(raw: &RawValue) -> Self {
        Self::new(raw.get())
    }
}

impl From<&Reading> for Value {
    fn from(reading: &Reading) -> Self {
        let mut json = Vec::with_capacity(256);
        reading.write_json(&mut json);
        Self::new(str::from_utf8(&json).expect("JSON is text"))
    }
}

impl PartialEq for Value {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.as_str() == other.as_str()
    }
}

impl Eq for Value {}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        self.read::<&RawValue>().map_err(serde::ser::Error::custom)?.serialize(s)
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        Ok(Self::from(&*Box::<RawValue>::deserialize(d)?))
    }
}

/// How far an entry travels. Set by its origin, covered by its fingerprint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    /// To every node of every region.
    #[default]
    Global,
    /// To the nodes of its origin's region.
    Region,
}

impl Scope {
    /// True for [`Scope::Global`], the default that the wire leaves out.
    pub fn is_global(&self) -> bool {
        *self == Self::Global
    }
}

/// A value with its stamp and scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// What the origin wrote.
    pub value: Value,
    /// When it wrote, by its hybrid clock; the writer is the key's origin.
    pub stamp: Hlc,
    /// How far it travels.
    pub scope: Scope,
}

impl Entry {
    /// Last writer wins (S2): true if `self` replaces `other`. The larger stamp wins, then the larger value bytes, then
    /// the scope. This order is total, so replicas keep the same entry in whatever order they receive them.
    pub fn supersedes(&self, other: &Self) -> bool {
        (self.stamp, self.value.as_str(), self.scope) > (other.stamp, other.value.as_str(), other.scope)
    }
}

/// An entry with its key: one line of a snapshot body, one element of SENSOR_UPDATE and STATE_UPDATE.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyedEntry {
    /// The single writer.
    pub origin: NodeId,
    /// The sensor, or a system channel.
    pub channel: Channel,
    /// When the origin wrote, by its hybrid clock.
    pub stamp: Hlc,
    /// How far it travels.
    #[serde(default, skip_serializing_if = "Scope::is_global")]
    pub scope: Scope,
    /// What the origin wrote.
    pub value: Value,
    /// True while the origin waits for its direct neighbours to CONFIRM; not part of the entry.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub confirm: bool,
    /// True if the entry left its push tree, through a repair or a non-parent link (P14); not part of the entry.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repaired: bool,
}

/// How a pushed entry travels. The flags `confirm` and `repaired` of [`KeyedEntry`] encode it: a third field would break
/// programs that name all fields of that struct.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Travel {
    /// Along its origin's tree.
    OnTree,
    /// From its origin to every neighbour, which is to confirm that it holds the entry (P13).
    ToConfirm,
    /// It has left its origin's tree on the way (P14).
    Overtaking,
    /// Along the region's shared tree (P17).
    Shared,
}

impl KeyedEntry {
    /// Joins a key and its entry.
    pub fn new(key: &Key, entry: &Entry) -> Self {
        Self::of(key.borrowed(), entry)
    }

    /// Joins a key and its entry.
    pub(crate) fn of(key: KeyRef<'_>, entry: &Entry) -> Self {
        Self {
            origin: key.origin.clone(),
            channel: key.channel.clone(),
            stamp: entry.stamp,
            scope: entry.scope,
            value: entry.value.clone(),
            confirm: false,
            repaired: false,
        }
    }

    /// How it travels.
    pub(crate) fn travel(&self) -> Travel {
        match (self.confirm, self.repaired) {
            (false, false) => Travel::OnTree,
            (true, false) => Travel::ToConfirm,
            (false, true) => Travel::Overtaking,
            (true, true) => Travel::Shared,
        }
    }

    /// Sets how it travels.
    pub(crate) fn with_travel(self, travel: Travel) -> Self {
        let confirm = matches!(travel, Travel::ToConfirm | Travel::Shared);
        let repaired = matches!(travel, Travel::Overtaking | Travel::Shared);
        Self { confirm, repaired, ..self }
    }

    /// Appends the bytes that `serde_json` would write, without looking through them: names need no escapes, and the value
    /// is JSON already.
    pub fn write_json(&self, into: &mut Vec<u8>) {
        let Self { origin, channel, stamp, scope, value, confirm, repaired } = self;
        write_part(into, r#"{"origin":""#, origin.as_str());
        write_part(into, r#"","channel":""#, channel.as_str());
        write_part(into, r#"","stamp":["#, stamp.wall().as_millis().format_into(&mut NumBuffer::new()));
        write_part(into, ",", stamp.counter().format_into(&mut NumBuffer::new()));
        match scope {
            Scope::Global => write_part(into, r#"],"value":"#, value.as_str()),
            Scope::Region => write_part(into, r#"],"scope":"region","value":"#, value.as_str()),
        }
        if *confirm {
            write_part(into, r#","confirm":"#, "true");
        }
        if *repaired {
            write_part(into, r#","repaired":"#, "true");
        }
        into.push(b'}');
    }

    /// Takes key and entry apart.
    pub fn into_parts(self) -> (Key, Entry) {
        let entry = Entry { value: self.value, stamp: self.stamp, scope: self.scope };
        (Key::new(self.origin, self.channel), entry)
    }
}

/// Why an entry was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryRefusal {
    /// Stamped too far ahead of our wall clock, by this many milliseconds.
    Future { ahead_ms: u64 },
    /// Older than `retain`.
    Expired,
    /// Its origin was forgotten up to a later stamp.
    Forgotten,
    /// Scoped to another region.
    Foreign,
    /// Malformed.
    Malformed,
}
