//! Reads a backup file.

use sensorctl_core::id::Hash;
use sensorctl_core::ledger::body::Body;
use sensorctl_core::ledger::document::Document;

/// A checkpoint's document, and its readings if they stand below it.
///
/// # Errors
/// What is damaged.
pub fn read(text: &str) -> Result<(Document, Option<Body>), String> {
    let (first, readings) = text.split_once('\n').unwrap_or((text, ""));
    // An exported document may have been laid out by hand or by another program.
    if readings.trim().is_empty() || first.trim() == "{" {
        return Document::parse(text).map(|document| (document, None)).map_err(|error| error.to_string());
    }
    let document = Document::parse(first).map_err(|error| error.to_string())?;
    let found = Hash::of(readings.as_bytes());
    match document.header().body {
        Some(body) if body == found => Ok((document, Some(Body::of_text(readings.as_bytes())))),
        Some(body) => Err(format!("its readings hash to {}, not to {}", found.short(), body.short())),
        None => Err("its checkpoint names no readings".to_owned()),
    }
}
