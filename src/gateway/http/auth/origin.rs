//! Rejects cross-site browser requests.
//!
//! Local clients need no password, and in an open cluster no client does. A browser can reach whatever its user can. A
//! page has two ways to reach the API, revealed by three headers that it cannot change:
//!
//! - *Forged requests.* A page may send forms and simple requests to any address. `Sec-Fetch-Site` says that another site
//!   sent the request; browsers from before 2023, and all of them where neither TLS nor loopback is in use, say so by
//!   `Origin` alone.
//! - *DNS rebinding.* A page can give its own name the gateway's address, and then counts as the gateway's own page. Its
//!   name stands in `Host`.
//!
//! Programs send neither `Sec-Fetch-Site` nor `Origin`, and may call a gateway by any name that leads to it.
//!
//! Sources: Fetch Metadata Request Headers (W3C); the Fetch Standard on `Origin` and on forbidden request headers.

use std::net::IpAddr;

use axum::http::header::{ACCEPT_LANGUAGE, FORWARDED, HOST, HeaderName, ORIGIN, REFERER, VIA};
use axum::http::request::Parts;
use axum::http::uri::{Authority, Uri};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use glob::Pattern;
use tracing::debug;

use crate::http::error::Failure;
use sensorctl_api::kinds::ErrorKind;

const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");
const SEC_FETCH_MODE: HeaderName = HeaderName::from_static("sec-fetch-mode");
/// Headers that proxies add.
const PROXY_HEADERS: [HeaderName; 6] = [
    FORWARDED,
    VIA,
    HeaderName::from_static("x-forwarded-for"),
    HeaderName::from_static("x-forwarded-host"),
    HeaderName::from_static("x-forwarded-proto"),
    HeaderName::from_static("x-real-ip"),
];
/// Domains that exist on local networks alone, so that no stranger owns a name in them (RFC 6761, 6762 and 8375).
const LOCAL_DOMAINS: [&str; 10] =
    ["localhost", "local", "internal", "home.arpa", "lan", "home", "corp", "intranet", "private", "test"];
/// Characters of a header's value that a refusal quotes.
const EXCERPT_MAX: usize = 100;

/// Knows the names by which browsers may call the API.
#[derive(Debug)]
pub struct OriginCheck {
    /// Names of this machine, in lower case.
    own: Vec<String>,
    /// Host names from `node.api_hosts`, in lower case. Web pages served from these hosts may also send requests.
    listed: Vec<Pattern>,
}

/// The header for which a request is refused, and what it says.
#[derive(Debug, PartialEq, Eq)]
struct Refused {
    header: HeaderName,
    value: String,
}

impl OriginCheck {
    /// The check for a machine with these names, and for those that the configuration lists.
    pub fn new(own: Vec<String>, listed: Vec<Pattern>) -> Self {
        Self { own, listed }
    }

    /// The names of this machine.
    pub(crate) fn own(&self) -> &[String] {
        &self.own
    }

    /// The error response if this request may come from another site's page; `None` if the request is allowed.
    pub fn refusal(&self, head: &Parts, peer: IpAddr) -> Option<Response> {
        self.validate(head, Some(peer)).err().map(|refused| Failure::from(refused).into_response())
    }

    /// Checks that no page of another site has sent this request.
    ///
    /// # Errors
    /// The error response for a cross-site request.
    pub(crate) fn check(&self, head: &Parts, peer: Option<IpAddr>) -> Result<(), Box<Response>> {
        self.validate(head, peer).map_err(|refused| {
            debug!(header = %refused.header, value = refused.value, path = head.uri.path(), "refused a request");
            Failure::from(refused).into_response().into()
        })
    }

    /// Checks a request by its headers and source address.
    fn validate(&self, head: &Parts, peer: Option<IpAddr>) -> Result<(), Refused> {
        self.check_page(head)?;
        let from_here = peer.is_some_and(|peer| peer.to_canonical().is_loopback());
        // Programs on other machines, and proxies, may use names of this gateway that it cannot know itself.
        let any_name = !may_be_rebound(&head.headers) && (is_proxied(&head.headers) || !from_here);
        match hosts(head).find(|host| !any_name && !self.knows(host)) {
            Some(host) => Err(Refused::new(HOST, &host)),
            None => Ok(()),
        }
    }

    /// Refuses requests of pages that are not the gateway's own.
    fn check_page(&self, head: &Parts) -> Result<(), Refused> {
        let text = |name| head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let origin = text(ORIGIN);
        let is_listed = origin.as_deref().and_then(authority_of).is_some_and(|(host, _)| self.lists(&host));
        // Following a link neither changes anything nor shows the answer to the page that has the link.
        let is_link =
            matches!(head.method, Method::GET | Method::HEAD) && text(SEC_FETCH_MODE).as_deref() == Some("navigate");

        match (text(SEC_FETCH_SITE).as_deref(), origin.as_deref()) {
            (Some("same-origin" | "none"), _) => Ok(()),
            (Some(site @ ("cross-site" | "same-site")), _) if !is_listed && !is_link => {
                Err(Refused::new(SEC_FETCH_SITE, site))
            }
            (Some("cross-site" | "same-site"), _) | (_, None) => Ok(()),
            (_, Some(origin)) if is_listed || is_of_host(origin, head) => Ok(()),
            (_, Some(origin)) => Err(Refused::new(ORIGIN, origin)),
        }
    }

    /// Whether a host is an IP address, one of this machine's names, or a name that no outsider can own.
    fn knows(&self, host: &str) -> bool {
        // Fast path for what programs usually send: a name without a domain, or an IP address.
        if !host.contains('.') || host.bytes().all(|byte| byte.is_ascii_digit() || matches!(byte, b'.' | b':')) {
            return true;
        }

        // A host that does not parse is compared as it stands, and so matches no name.
        let host = host.parse::<Authority>().map_or_else(|_| host.to_owned(), |authority| name_of(&authority));
        let last = host.rsplit('.').next().unwrap_or_default();
        let is_address = host.starts_with('[') || last.starts_with(|c: char| c.is_ascii_digit());
        let is_local =
            LOCAL_DOMAINS.iter().any(|domain| host.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.')));
        is_address || !host.contains('.') || is_local || self.own.contains(&host) || self.lists(&host)
    }

    fn lists(&self, host: &str) -> bool {
        self.listed.iter().any(|pattern| pattern.matches(host))
    }
}

impl Refused {
    fn new(header: HeaderName, value: &str) -> Self {
        Self { header, value: value.chars().take(EXCERPT_MAX).collect() }
    }
}

impl From<Refused> for Failure {
    fn from(Refused { header, value }: Refused) -> Self {
        let page = "says that a web page of another site sent this request";
        let (name, why, remedy) = match header {
            HOST => ("Host", "is not a known name of this gateway", "call it by its IP address, or list the name"),
            ORIGIN => ("Origin", page, "to take requests from pages of a site, list its name"),
            _ => ("Sec-Fetch-Site", page, "to take requests from pages of a site, list its name"),
        };
        let hint = format!("{remedy} in node.api_hosts of this gateway's configuration");
        Self::new(StatusCode::FORBIDDEN, ErrorKind::Forbidden, format!("`{name}: {value}` {why}")).hint(hint)
    }
}

/// Whether a header shows that a proxy forwarded the request.
pub(crate) fn is_proxied(headers: &HeaderMap) -> bool {
    PROXY_HEADERS.iter().any(|name| headers.contains_key(name))
}

/// Whether this may be a DNS rebinding request.
///
/// Browsers add `Accept-Language` to every request, and a page cannot remove it. They add the `Sec-Fetch` headers where TLS
/// has proved the name, or where it means the browser's own machine, and a page cannot add these.
fn may_be_rebound(headers: &HeaderMap) -> bool {
    let browser = [ACCEPT_LANGUAGE, ORIGIN, REFERER].iter().any(|name| headers.contains_key(name));
    browser && !headers.contains_key(SEC_FETCH_MODE)
}

/// The hosts, with ports, that a request names: in `Host`, and in the URI if it is absolute.
fn hosts(head: &Parts) -> impl Iterator<Item = String> {
    let stated = head.headers.get_all(HOST).iter().map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned());
    head.uri.authority().map(ToString::to_string).into_iter().chain(stated).filter(|host| !host.is_empty())
}

/// Whether an origin is the one that the request was sent to.
fn is_of_host(origin: &str, head: &Parts) -> bool {
    let Some((host, port)) = authority_of(origin) else { return false };
    let default = if origin.starts_with("https:") { 443 } else { 80 };
    hosts(head)
        .filter_map(|stated| stated.parse::<Authority>().ok())
        .any(|stated| name_of(&stated) == host && stated.port_u16().unwrap_or(default) == port.unwrap_or(default))
}

/// Host and port of an origin; `null`, which is that of a page without an address, has none.
fn authority_of(origin: &str) -> Option<(String, Option<u16>)> {
    let uri: Uri = origin.parse().ok()?;
    uri.scheme()?;
    let authority = uri.authority()?;
    Some((name_of(authority), authority.port_u16()))
}

/// The host without port, in lower case and without the dot that may end it.
fn name_of(authority: &Authority) -> String {
    authority.host().trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;
    use axum::extract::Request;

    const LOCAL_IP: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
    const REMOTE_IP: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 7));

    /// The header for which such a request is refused, if it is. Lines are headers.
    fn refused(method: &str, from: IpAddr, headers: &str) -> Option<HeaderName> {
        let listed = ["sensors.example.org", "*.plant.example"].map(|name| Pattern::new(name).unwrap());
        let origin_check = OriginCheck::new(vec!["gw-1.lab.example".into()], listed.into());
        let mut request = Request::builder().method(method).uri("/v1/status");
        for (name, value) in headers.lines().filter_map(|line| line.trim().split_once(": ")) {
            request = request.header(name, value);
        }
        let (head, ()) = request.body(()).unwrap().into_parts();
        origin_check.validate(&head, Some(from)).err().map(|refused| refused.header)
    }

    #[test]
    fn all_cross_site_requests_are_refused() {
        let host = "Host: 127.0.0.1:7501\n";
        for method in ["GET", "POST", "DELETE", "OPTIONS"] {
            for from in [LOCAL_IP, REMOTE_IP] {
                let validate = |headers: &str| refused(method, from, &format!("{host}{headers}"));
                assert_eq!(validate("Sec-Fetch-Site: cross-site"), Some(SEC_FETCH_SITE));
                assert_eq!(validate("Sec-Fetch-Site: same-site\nOrigin: http://127.0.0.1:3000"), Some(SEC_FETCH_SITE));
                assert_eq!(validate("Origin: http://127.0.0.1:3000"), Some(ORIGIN), "another port is another page");
                assert_eq!(validate("Origin: null"), Some(ORIGIN));
                assert_eq!(validate("Origin: http://127.0.0.1:7501"), None);
                assert_eq!(validate("Origin: https://sensors.example.org"), None, "it is listed");
                assert_eq!(
                    validate("Sec-Fetch-Site: cross-site\nOrigin: https://a.plant.example"),
                    None,
                    "it is listed"
                );
            }
        }
        let link = format!("{host}Sec-Fetch-Site: cross-site\nSec-Fetch-Mode: navigate");
        assert_eq!(refused("GET", LOCAL_IP, &link), None);
        assert_eq!(refused("POST", LOCAL_IP, &link), Some(SEC_FETCH_SITE), "a form");
    }

    #[test]
    fn a_browser_needs_a_host_name_that_is_safe_from_dns_rebinding() {
        let browser = |host: &str| refused("GET", REMOTE_IP, &format!("Host: {host}\nAccept-Language: en"));
        for host in [
            "192.0.2.1:7501",
            "[::1]:7501",
            "127.1",
            "localhost:7501",
            "gw-1",
            "GW-1.local.",
            "gw-1.lab.example:7501",
            "sensors.example.org",
            "b.Plant.example",
        ] {
            assert_eq!(browser(host), None, "{host}");
        }
        for host in
            ["evil.example:7501", "gw-1.evil.example", "127.0.0.1.evil.example", "evillocal.example", "evil .example"]
        {
            assert_eq!(browser(host), Some(HOST), "{host}");
        }
        let page = "Host: evil.example\nAccept-Language: en\nOrigin: http://evil.example\nX-Forwarded-For: 192.0.2.7";
        assert_eq!(refused("POST", LOCAL_IP, page), Some(HOST), "a page can claim to be behind a proxy");
        let two = "Host: gw-1\nHost: evil.example\nAccept-Language: en";
        assert_eq!(refused("GET", LOCAL_IP, two), Some(HOST));
    }

    #[test]
    fn programs_elsewhere_and_proxies_may_use_any_name() {
        let host = "Host: gw.site.example\n";
        assert_eq!(refused("POST", REMOTE_IP, host), None);
        assert_eq!(refused("POST", LOCAL_IP, &format!("{host}X-Forwarded-For: 192.0.2.7")), None);
        assert_eq!(refused("GET", LOCAL_IP, host), Some(HOST), "nothing here calls this machine so");
        let over_tls =
            format!("{host}Via: 1.1 proxy\nAccept-Language: en\nSec-Fetch-Site: same-origin\nSec-Fetch-Mode: cors");
        assert_eq!(refused("POST", LOCAL_IP, &over_tls), None);
        assert_eq!(refused("GET", LOCAL_IP, ""), None, "HTTP/1.0");
    }
}
