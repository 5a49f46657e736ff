//! The body of a webhook as its receiver wants it: a text in which `{{field}}` stands for a field of the message.
//!
//! Invariant: a value is escaped for the body's content type, so that it stays text.

use serde_json::Value;

use sensorctl_values::spelling::encode;

/// The fields of a message, and the secret of `token_file`.
const FIELDS: &str = "text id number message name state severity ended region region_label label group quantity sensor gateway \
                      other_region cause value sigma unit limit since rang over page token title time detail key acknowledge";

/// The parts of a template: text, and the field that follows it.
fn parts(template: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let mut rest = Some(template);
    std::iter::from_fn(move || {
        let text = rest.take()?;
        let Some((start, end)) = text.find("{{").and_then(|start| Some((start, start + text[start..].find("}}")?)))
        else {
            return Some((text, None));
        };
        rest = Some(&text[end + 2..]);
        Some((&text[..start], Some(text[start + 2..end].trim())))
    })
}

/// A field that no message has. The message follows the name of the setting.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("has {{{{{field}}}}}; the fields are {}", FIELDS.replace(' ', ", "))]
pub struct UnknownField {
    field: String,
}

/// Checks that a template uses only known fields.
pub fn check(template: &str) -> Result<(), UnknownField> {
    let unknown =
        parts(template).filter_map(|(_, field)| field).find(|field| !FIELDS.split(' ').any(|it| it == *field));
    unknown.map_or(Ok(()), |field| Err(UnknownField { field: field.to_owned() }))
}

/// Whether a template has the token in it.
pub fn has_token(template: &str) -> bool {
    parts(template).any(|(_, field)| field == Some("token"))
}

/// Fills a template with the fields of an object. One that is absent or null is empty.
pub fn fill(template: &str, fields: &Value, content_type: &str) -> String {
    let filled = parts(template).map(|(text, field)| {
        let value = match field.map(|field| &fields[field]) {
            None | Some(Value::Null) => String::new(),
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
        };
        format!("{text}{}", escaped(&value, &content_type.to_ascii_lowercase()))
    });
    filled.collect()
}

/// Escapes text for a body of this content type.
pub fn escaped(text: &str, content_type: &str) -> String {
    if content_type.contains("json") {
        let quoted = Value::from(text).to_string();
        quoted[1..quoted.len() - 1].to_owned()
    } else if content_type.contains("urlencoded") {
        encode(text)
    } else if content_type.contains("xml") || content_type.contains("html") {
        text.replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
            .replace('"', "&quot;")
            .replace('\'', "&#39;")
    } else {
        text.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_text_in_every_content_type() {
        let fields = serde_json::json!({ "text": "a\"<&{{token}}", "value": 1.5, "token": "secret" });
        let filled = |content_type| fill("{{ text }}|{{value}}|{{id}}|{{", &fields, content_type);
        assert_eq!(filled("application/json"), "a\\\"<&{{token}}|1.5||{{");
        assert_eq!(filled("application/x-www-form-urlencoded"), "a%22%3C%26%7B%7Btoken%7D%7D|1.5||{{");
        assert_eq!(filled("text/xml"), "a&quot;&lt;&amp;{{token}}|1.5||{{");
        assert_eq!(check(r#"{"a":{"b":"{{text}}"}}"#), Ok(()));
    }
}
