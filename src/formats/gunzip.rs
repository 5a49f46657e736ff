//! Reads gzip as gzip(1) does: several members in a row, and zeros after the last, with which tapes and some loggers fill
//! up their blocks.

use std::io::{BufRead, Read, Result};

use flate2::bufread::GzDecoder;

/// The text of a gzip file.
pub struct Gunzip<R>(Option<GzDecoder<R>>);

impl<R: BufRead> Gunzip<R> {
    /// Reads from where the first member begins.
    pub fn new(input: R) -> Self {
        Self(Some(GzDecoder::new(input)))
    }
}

impl<R: BufRead> Read for Gunzip<R> {
    fn read(&mut self, into: &mut [u8]) -> Result<usize> {
        while let Some(member) = &mut self.0 {
            let read = member.read(into)?;
            if read > 0 || into.is_empty() {
                return Ok(read);
            }
            let mut rest = self.0.take().expect("the decoder is present").into_inner();
            if skip_zeros(&mut rest)? {
                self.0 = Some(GzDecoder::new(rest));
            }
        }
        Ok(0)
    }
}

/// Skips zeros. Returns false if nothing follows them.
fn skip_zeros(input: &mut impl BufRead) -> Result<bool> {
    loop {
        let waiting = input.fill_buf()?;
        let zeros = waiting.iter().take_while(|byte| **byte == 0).count();
        match (waiting.len(), zeros) {
            (0, _) => return Ok(false),
            (all, zeros) if zeros < all => {
                input.consume(zeros);
                return Ok(true);
            }
            (_, zeros) => input.consume(zeros),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufReader, Write};

    use flate2::Compression;
    use flate2::write::GzEncoder;

    use super::*;

    fn member(text: &str) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(text.as_bytes()).unwrap();
        encoder.finish().unwrap()
    }

    fn read(bytes: &[u8]) -> Result<String> {
        let mut text = String::new();
        Gunzip::new(BufReader::with_capacity(7, bytes)).read_to_string(&mut text).map(|_| text)
    }

    #[test]
    fn members_are_read_one_after_the_other_and_zeros_after_them_are_no_fault() {
        let (one, two, zeros) = (member("one\n"), member("two\n"), vec![0; 100]);
        assert_eq!(read(&[one.clone(), two.clone()].concat()).unwrap(), "one\ntwo\n");
        assert_eq!(read(&[one.clone(), zeros.clone()].concat()).unwrap(), "one\n");
        assert_eq!(read(&[one.clone(), zeros, two].concat()).unwrap(), "one\ntwo\n");
        assert!(read(&[one.clone(), b"more".to_vec()].concat()).is_err());
        assert!(read(&one[..one.len() - 9]).is_err(), "a torn file");
    }
}
