//! Refuses patterns that are too long, since the time to match one grows with its length.
//!
//! Only the gateway that a client asks does so. It adds a region's name to the patterns that it passes on.

use axum::extract::Query;
use axum::http::Uri;

use crate::http::error::Failure;

/// A channel has at most 200 bytes.
const PATTERN_BYTES_MAX: usize = 512;
/// The parameters of any route that hold a pattern.
const PARAMETERS: [&str; 3] = ["pattern", "quantity", "group"];

/// Checks the patterns in the query of a request.
pub(super) fn check(uri: &Uri) -> Result<(), Failure> {
    let Query(parameters) = Query::<Vec<(String, String)>>::try_from_uri(uri).map_err(Failure::bad_request)?;
    for (name, text) in parameters {
        if text.len() > PATTERN_BYTES_MAX && PARAMETERS.contains(&&*name) {
            let why = format!("{name} has {} bytes; at most {PATTERN_BYTES_MAX} are allowed", text.len());
            return Err(Failure::bad_request(why).hint("write * or ** for the parts of names that differ"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_is_measured_in_the_bytes_of_its_text_and_not_of_its_url() {
        let is_allowed = |query: String| check(&format!("/v1/readings?{query}").parse().unwrap()).is_ok();

        assert!(is_allowed(format!("here=true&pattern={}", "%C3%BC".repeat(256))));
        assert!(!is_allowed(format!("here=true&pattern={}*", "%C3%BC".repeat(256))));
        assert!(is_allowed(format!("q={}", "x".repeat(1000))));
    }
}
