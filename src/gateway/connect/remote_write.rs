//! Prometheus remote write 1.0: series in Protocol Buffers, packed in Snappy's block format.
//!
//! Source: the Prometheus Remote-Write 1.0 specification.

/// The staleness marker: a NaN that no computation produces.
pub const STALE: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

/// Samples with one name and the same labels.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Series {
    /// Names with their values, in the order of names, `__name__` among them.
    pub labels: Vec<(String, String)>,
    /// Values with their times in milliseconds since 1970, in order.
    pub samples: Vec<(f64, i64)>,
}

/// The body of a request.
pub fn request(all: &[Series]) -> Vec<u8> {
    let mut body = Vec::new();
    for series in all {
        let mut message = Vec::new();
        for (name, value) in &series.labels {
            let mut label = Vec::new();
            field(1, name.as_bytes(), &mut label);
            field(2, value.as_bytes(), &mut label);
            field(1, &label, &mut message);
        }
        for (value, at) in &series.samples {
            let mut sample = vec![1 << 3 | 1];
            sample.extend(value.to_bits().to_le_bytes());
            sample.push(2 << 3);
            varint(at.cast_unsigned(), &mut sample);
            field(2, &sample, &mut message);
        }
        field(1, &message, &mut body);
    }
    snap::raw::Encoder::new().compress_vec(&body).expect("a request has far less than 4 GiB")
}

/// Writes a length-delimited field.
fn field(number: u8, bytes: &[u8], out: &mut Vec<u8>) {
    out.push(number << 3 | 2);
    varint(bytes.len() as u64, out);
    out.extend(bytes);
}

fn varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_the_bytes_of_the_specification() {
        let series = Series { labels: vec![("__name__".into(), "up".into())], samples: vec![(1.0, 300)] };
        let expected =
            [&b"\x0a\x1e\x0a\x0e\x0a\x08__name__\x12\x02up\x12\x0c\x09"[..], &1.0_f64.to_le_bytes(), b"\x10\xac\x02"];
        assert_eq!(snap::raw::Decoder::new().decompress_vec(&request(&[series])).unwrap(), expected.concat());
    }
}
