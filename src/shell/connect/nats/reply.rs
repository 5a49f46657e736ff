//! What a NATS server says: lines, some of which are followed by as many bytes as they name.

use serde::Deserialize;

/// What ends a line.
const END: &[u8] = b"\r\n";
/// The longest line, and the most that may follow one. Servers list all others of their cluster in a line.
const BYTES_MAX: usize = 8 << 20;

/// Something that a server says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerReply {
    /// The server's description. It is sent first, and again when the server's cluster changes.
    Info(Info),
    /// Whether the client is there.
    Ping,
    /// That it has read all that came before a `PING`.
    Pong,
    /// That it does not agree.
    Error(String),
    /// A message on a subject that the client listens to. Of its headers only the status is kept.
    Message { subject: String, status: Option<u16>, payload: Vec<u8> },
    /// A line that needs no reaction.
    Else,
}

/// What a server says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Info {
    /// Whether messages may have headers.
    pub headers: bool,
    /// Whether clients must speak TLS.
    pub tls_required: bool,
    /// Whether clients may use TLS.
    pub tls_available: bool,
    /// Most bytes of a message, its headers included.
    pub max_payload: usize,
}

/// The first thing in what was heard, once it is there as a whole, and how long it is.
///
/// # Errors
/// If no NATS server says this.
pub fn cut(heard: &[u8]) -> Result<Option<(ServerReply, usize)>, String> {
    let strange = || "what answers there does not speak NATS".to_owned();
    let Some(end) = heard.windows(END.len()).position(|bytes| bytes == END) else {
        return if heard.len() > BYTES_MAX { Err(strange()) } else { Ok(None) };
    };
    let line = std::str::from_utf8(&heard[..end]).map_err(|_| strange())?;
    let (word, rest) = line.split_once([' ', '\t']).unwrap_or((line, ""));
    let begin = end + END.len();
    let said = match word.to_ascii_uppercase().as_str() {
        "INFO" => ServerReply::Info(serde_json::from_str(rest).map_err(|_| strange())?),
        "PING" => ServerReply::Ping,
        "PONG" => ServerReply::Pong,
        "+OK" => ServerReply::Else,
        "-ERR" => ServerReply::Error(rest.trim().trim_matches('\'').to_owned()),
        word @ ("MSG" | "HMSG") => {
            let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
            let size = |field: Option<&&str>| field?.parse().ok().filter(|size| *size <= BYTES_MAX);
            let whole = size(fields.last()).ok_or_else(strange)?;
            let head = if word == "MSG" { Some(0) } else { size(fields.iter().rev().nth(1)) };
            let Some(rest) = heard.get(begin..begin + whole + END.len()) else { return Ok(None) };
            let (head, payload) = rest[..whole].split_at_checked(head.ok_or_else(strange)?).ok_or_else(strange)?;
            let message =
                ServerReply::Message { subject: fields[0].to_owned(), status: status(head), payload: payload.to_vec() };
            return Ok(Some((message, begin + rest.len())));
        }
        _ => return Err(strange()),
    };
    Ok(Some((said, begin)))
}

/// The status in headers such as `NATS/1.0 503`.
fn status(head: &[u8]) -> Option<u16> {
    let line = head.split(|byte| *byte == b'\r').next()?;
    std::str::from_utf8(line).ok()?.split_ascii_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(subject: &str, status: Option<u16>, payload: &str) -> ServerReply {
        ServerReply::Message { subject: subject.into(), status, payload: payload.into() }
    }

    #[test]
    fn a_server_is_understood_piece_by_piece() {
        let heard = b"INFO {\"headers\":true,\"max_payload\":9,\"new\":[]} \r\nPING\r\n-ERR 'Stale Connection'\r\n\
                      HMSG a.1 7 16 16\r\nNATS/1.0 503\r\n\r\n\r\nMSG a.2 7 to.me 4\r\n\r\nhi\r\n+OK\r\nPONG\r\n";
        let all = [
            ServerReply::Info(Info { headers: true, max_payload: 9, ..Info::default() }),
            ServerReply::Ping,
            ServerReply::Error("Stale Connection".into()),
            message("a.1", Some(503), ""),
            message("a.2", None, "\r\nhi"),
            ServerReply::Else,
            ServerReply::Pong,
        ];
        let (mut at, mut found) = (0, Vec::new());
        for end in 0..=heard.len() {
            while let Some((said, length)) = cut(&heard[at..end]).unwrap() {
                found.push(said);
                at += length;
            }
        }
        assert_eq!((found.as_slice(), at), (&all[..], heard.len()));
    }

    #[test]
    fn others_are_noticed() {
        for heard in
            ["SSH-2.0-x\r\n", "HTTP/1.1 400\r\n", "INFO x\r\n", "MSG\r\n", "MSG a 1 -1\r\n", "HMSG a 1 9 2\r\nab\r\n"]
        {
            assert!(cut(heard.as_bytes()).is_err(), "{heard}");
        }
        assert!(cut(b"MSG a 1 99999999999\r\n").is_err(), "nobody waits for that");
    }
}
