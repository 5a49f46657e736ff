//! The web page at `/`: embedded files, served without authentication. They contain no cluster data, and query the API
//! like any client.
//!
//! Names and units in readings are untrusted. The content security policy of each file prevents text from becoming
//! markup or script, and blocks traffic with other sites.

mod bundle;

use std::sync::LazyLock;

use axum::body::Bytes;
use axum::http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH,
    REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::Compression;

use crate::http::compress::{gzip, takes_gzip};
use crate::http::error::{Failure, no_such_path};
use crate::http::state::Api;
use axum::extract::State;
use sensorctl_values::id::Hash;
use sensorctl_values::vec_map::VecMap;

/// The page's content security policy. The inline style is allowed by its hash.
static POLICY: LazyLock<String> = LazyLock::new(|| {
    let style = BASE64_STANDARD.encode(Hash::of(STYLE.as_bytes()).as_bytes());
    format!(
        "default-src 'none'; script-src 'self'; style-src 'sha256-{style}'; connect-src 'self'; img-src data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"
    )
});

const HTML: &str = "text/html; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// One file of the page.
#[derive(Debug)]
struct File {
    path: &'static str,
    kind: &'static str,
    text: String,
}

const INDEX: &str = include_str!("index.html");
const STYLE: &str = concat!(include_str!("vendor/uPlot.min.css"), include_str!("page.css"));
/// The chart library as a module, with its licence. The page loads it when it first shows a chart.
const UPLOT: &str = concat!(
    "/*\n",
    include_str!("vendor/LICENSE"),
    "*/\n",
    include_str!("vendor/uPlot.iife.min.js"),
    "export default uPlot;\n"
);
/// The stylesheet link in [`INDEX`]. The style is inlined there, which saves a request.
const STYLE_LINK: &str = "<link rel=\"stylesheet\" href=\"page/page.css\">";

macro_rules! modules {
    ($($name:literal)*) => { &[$(($name, include_str!(concat!("", $name)))),*] };
}

/// All scripts. The browser gets them as one.
const MODULES: &[(&str, &str)] = modules! {
    "actions.js" "age.js" "alarm_form.js" "alarm_list.js" "alarm_preview.js" "alarms.js" "annotations.js" "ask.js"
    "baselines.js" "calibrations.js" "chart.js" "closed.js" "dom.js" "dots.js" "events.js" "form.js" "gaps.js"
    "gateway.js" "gateways.js" "history.js" "ledgers.js" "line.js" "links.js" "login.js" "marks.js" "names.js"
    "needs.js" "now.js" "page.js" "period.js" "place.js" "room.js" "room_form.js" "room_list.js" "rules.js"
    "sensor.js" "sensor_rooms.js" "sensors.js" "silences.js" "spark.js" "stops.js" "table.js" "time.js"
    "top.js" "topology.js" "trial.js" "words.js"
};

static FILES: LazyLock<[File; 4]> = LazyLock::new(|| {
    let script = bundle::bundle(MODULES, "page.js");
    let index = INDEX.replace(STYLE_LINK, &format!("<style>{STYLE}</style>"));
    [
        File { path: "/", kind: HTML, text: index.clone() },
        File { path: "/login", kind: HTML, text: index },
        File { path: "/page/page.js", kind: SCRIPT, text: script },
        File { path: "/page/uplot.js", kind: SCRIPT, text: UPLOT.to_owned() },
    ]
});

/// The files as gzip, by path: compressed once, when the first browser asks.
static PACKED: LazyLock<VecMap<&str, Bytes>> = LazyLock::new(|| {
    FILES.iter().map(|file| (file.path, gzip(file.text.as_bytes(), Compression::best()).into())).collect()
});

/// The fallback handler: serves a file of the page, or 404.
pub(super) async fn or_no_such_path(
    State(api): State<Api>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let Some(mut file) = file(&method, uri.path(), &headers) else { return Err(no_such_path().await) };
    if !api.embed_in.is_empty() {
        let policy = POLICY.replace("frame-ancestors 'none'", &format!("frame-ancestors {}", api.embed_in.join(" ")));
        file.headers_mut().insert(CONTENT_SECURITY_POLICY, policy.parse().expect("origins were checked"));
    }
    Ok(file)
}

/// The requested file of the page. HTML is served only to clients that ask for it.
pub fn file(method: &Method, path: &str, headers: &HeaderMap) -> Option<Response> {
    let is_get_or_head = matches!(*method, Method::GET | Method::HEAD);
    let file = FILES.iter().find(|file| is_get_or_head && file.path == path)?;
    if file.kind == HTML && !wants_html(headers) {
        return None;
    }

    // Browsers ask each time whether a file is still the same, so that they never mix those of two versions.
    let packed = takes_gzip(headers).then(|| PACKED[file.path].clone());
    let coding = if packed.is_some() { "-gzip" } else { "" };
    let tag = format!("\"{}{coding}\"", Hash::of(file.text.as_bytes()).short());
    let is_known = headers.get_all(IF_NONE_MATCH).iter().any(|known| known.as_bytes() == tag.as_bytes());

    let common_headers = [
        (CONTENT_TYPE, file.kind),
        (CONTENT_SECURITY_POLICY, POLICY.as_str()),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (REFERRER_POLICY, "no-referrer"),
        (CACHE_CONTROL, "no-cache"),
        (VARY, "accept, accept-encoding"),
        (ETAG, &tag),
    ];
    Some(match packed {
        _ if is_known => (StatusCode::NOT_MODIFIED, common_headers).into_response(),
        Some(packed) => (common_headers, [(CONTENT_ENCODING, "gzip")], packed).into_response(),
        None => (common_headers, file.text.as_str()).into_response(),
    })
}

fn wants_html(headers: &HeaderMap) -> bool {
    let kinds =
        headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(','));
    kinds
        .map(|kind| kind.split(';').next().unwrap_or_default())
        .any(|kind| kind.trim().eq_ignore_ascii_case("text/html"))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    const BROWSER: &str = "text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8";

    fn fetch(method: Method, path: &str, headers: &[(axum::http::HeaderName, &str)]) -> Option<Response> {
        let headers = headers.iter().map(|(name, value)| (name.clone(), HeaderValue::from_str(value).unwrap()));
        file(&method, path, &headers.collect())
    }

    #[test]
    fn only_browsers_get_the_page() {
        assert!(fetch(Method::GET, "/", &[(ACCEPT, BROWSER)]).is_some());
        for accept in ["*/*", "application/json", "text/*", ""] {
            assert!(fetch(Method::GET, "/", &[(ACCEPT, accept)]).is_none(), "{accept}");
        }
        assert!(fetch(Method::GET, "/", &[]).is_none());
        assert!(fetch(Method::POST, "/", &[(ACCEPT, BROWSER)]).is_none());
        assert!(fetch(Method::GET, "/v1", &[(ACCEPT, BROWSER)]).is_none());
    }

    #[test]
    fn a_cached_file_gets_not_modified() {
        let first = fetch(Method::GET, "/page/page.js", &[]).unwrap();
        let tag = first.headers()[ETAG].to_str().unwrap();
        let again = fetch(Method::GET, "/page/page.js", &[(IF_NONE_MATCH, tag)]).unwrap();
        assert_eq!(again.status(), StatusCode::NOT_MODIFIED);
        let other = fetch(Method::GET, "/", &[(ACCEPT, BROWSER), (IF_NONE_MATCH, tag)]).unwrap();
        assert_eq!(other.status(), StatusCode::OK);
    }

    #[test]
    fn a_browser_that_takes_gzip_gets_it() {
        let [plain, packed] = ["identity", "gzip, br"].map(|coding| {
            fetch(Method::GET, "/page/page.js", &[(axum::http::header::ACCEPT_ENCODING, coding)]).unwrap()
        });
        assert_eq!(
            (plain.headers().get(CONTENT_ENCODING), &packed.headers()[CONTENT_ENCODING]),
            (None, &"gzip".parse().unwrap())
        );
        assert_ne!(plain.headers()[ETAG], packed.headers()[ETAG]);
    }

    #[test]
    fn each_file_that_the_page_names_is_there_and_each_module_is_part_of_it() {
        let referenced: Vec<&str> = FILES[0].text.split('"').filter(|text| text.starts_with("page/")).collect();
        assert_eq!(referenced, ["page/page.js"]);
        assert!(fetch(Method::GET, "/page/page.js", &[]).is_some() && FILES[0].text.contains(STYLE));
        let is_imported = |name: &str| MODULES.iter().any(|(_, text)| text.contains(&format!(" from './{name}';")));
        let unused: Vec<&str> = MODULES.iter().map(|(name, _)| *name).filter(|name| !is_imported(name)).collect();
        assert_eq!(unused, ["page.js"]);
    }

    #[test]
    fn no_two_modules_export_the_same_name() {
        let lines = MODULES.iter().flat_map(|(_, text)| text.lines());
        let mut names: Vec<&str> =
            lines.filter_map(|line| bundle::exported_name(line.strip_prefix("export ")?)).collect();
        names.sort_unstable();

        assert!(names.contains(&"make"));
        assert_eq!(names.windows(2).find(|pair| pair[0] == pair[1]), None);
    }

    #[test]
    fn the_page_works_below_a_prefix_since_it_names_no_absolute_path() {
        for absolute in ["'/v1/", "`/v1/", "href=\"/", "src=\"/", "replace('/')"] {
            assert!(FILES.iter().all(|file| !file.text.contains(absolute)), "{absolute}");
        }
    }

    #[test]
    fn the_page_never_interprets_text_as_html() {
        for file in FILES.iter() {
            for sink in
                ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "style=\"", "onclick"]
            {
                assert!(!file.text.contains(sink), "{} has {sink}", file.path);
            }
        }
    }
}
