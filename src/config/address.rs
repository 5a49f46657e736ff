//! Addresses as people paste them: `127.0.0.1:7501`, `http://127.0.0.1:7501/`.

use std::net::Ipv6Addr;

/// Strips the web scheme and trailing slash from an address.
///
/// # Errors
/// If it has another scheme, or is a web address without a port.
pub fn plain(text: &str) -> Result<String, String> {
    let text = text.trim();
    let Some((scheme, rest)) = text.split_once("://") else { return Ok(bracketed(text)) };
    if !scheme.eq_ignore_ascii_case("http") {
        return Err(format!("{text}: gateways speak http and not {scheme}; write HOST:PORT"));
    }
    let rest = rest.trim_end_matches('/');
    let host = rest.split('/').next().unwrap_or(rest);
    match host.rsplit_once(':').map(|(_, port)| port.parse::<u16>()) {
        Some(Ok(_)) => Ok(rest.to_owned()),
        _ => Err(format!("{text} names no port; write HOST:PORT, for instance 127.0.0.1:7501")),
    }
}

/// Reads `HOST[:PORT]` of a server. An IPv6 address needs brackets only before a port.
pub(crate) fn host_and_port(text: &str, default_port: u16) -> Option<(String, u16)> {
    let (host, port) = match text.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host, default_port),
        Some((host, port)) => (host, port.strip_prefix(':')?.parse().ok()?),
        None => match text.split_once(':') {
            Some((host, port)) if !port.contains(':') => (host, port.parse().ok()?),
            _ => (text, default_port),
        },
    };
    let is_valid = !host.is_empty() && port != 0 && !host.contains(['/', ' ', '"', '@']);
    is_valid.then(|| (host.to_owned(), port))
}

/// An IPv6 address and port with the brackets that they need (RFC 3986, section 3.2.2).
fn bracketed(text: &str) -> String {
    match text.rsplit_once(':') {
        Some((host, port)) if host.parse::<Ipv6Addr>().is_ok() => format!("[{host}]:{port}"),
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_be_pasted_as_it_is_shown() {
        for text in ["127.0.0.1:7501", "http://127.0.0.1:7501", "http://127.0.0.1:7501/", " HTTP://127.0.0.1:7501\n"] {
            assert_eq!(plain(text).as_deref(), Ok("127.0.0.1:7501"), "{text}");
        }
        assert_eq!(plain("http://[::1]:7501/").as_deref(), Ok("[::1]:7501"));
        assert_eq!(plain("::1:7501").as_deref(), Ok("[::1]:7501"));
        assert_eq!(plain("[::1]:7501").as_deref(), Ok("[::1]:7501"));
        assert_eq!(plain("proxy:80/lab").as_deref(), Ok("proxy:80/lab"));
        assert!(plain("https://127.0.0.1:7501").unwrap_err().contains("not https"));
        assert!(plain("http://gw-1").unwrap_err().contains("names no port"));
        assert!(plain("http://[::1]").unwrap_err().contains("names no port"));
    }
}
