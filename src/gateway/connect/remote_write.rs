//! Prometheus remote write 1.0: series in Protocol Buffers, packed in Snappy's block format.
//!
//! Source: the Prometheus Remote-Write 1.0 specification.

use prost::Message;

/// The staleness marker: a NaN that no computation produces.
pub(crate) const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

#[derive(Message)]
struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    series: Vec<Series>,
}

/// Samples with one name and the same labels.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Series {
    /// In the order of names, `__name__` among them.
    #[prost(message, repeated, tag = "1")]
    pub labels: Vec<Label>,
    /// In the order of time.
    #[prost(message, repeated, tag = "2")]
    pub samples: Vec<Sample>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Label {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(crate) struct Sample {
    /// Required, since -0 would be left out as the default.
    #[prost(double, required, tag = "1")]
    pub value: f64,
    /// In milliseconds since 1970.
    #[prost(int64, tag = "2")]
    pub timestamp: i64,
}

impl Label {
    pub(crate) fn new(name: &str, value: &str) -> Self {
        Self { name: name.to_owned(), value: value.to_owned() }
    }
}

/// The body of a request.
pub(crate) fn request(series: Vec<Series>) -> Vec<u8> {
    let body = WriteRequest { series }.encode_to_vec();
    snap::raw::Encoder::new().compress_vec(&body).expect("a request has far less than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_the_bytes_of_the_specification() {
        for value in [1.0, 0.0, -0.0, STALE] {
            let labels = vec![Label::new("__name__", "up")];
            let body = request(vec![Series { labels, samples: vec![Sample { value, timestamp: 300 }] }]);
            let expected =
                [&b"\x0a\x1e\x0a\x0e\x0a\x08__name__\x12\x02up\x12\x0c\x09"[..], &value.to_le_bytes(), b"\x10\xac\x02"];
            assert_eq!(snap::raw::Decoder::new().decompress_vec(&body).unwrap(), expected.concat());
        }
    }
}
