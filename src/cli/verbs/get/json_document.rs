//! Joins the pages of a history query into one JSON document, without holding more than a page in memory.

use std::collections::BTreeMap;

use serde::Serialize;

use crate::print::escape;
use sensorctl_api::Time;
use sensorctl_api::model::HistoryPage;

/// Where the rows begin in an indented page. Strings cannot contain it, since their line breaks are escaped.
const ROWS_START: &str = "\n  \"rows\": [";
const ROW_INDENT: &str = "\n    ";

/// A document that is being printed.
#[derive(Default)]
pub(super) struct JsonDocument {
    /// The first page, without its rows.
    first: Option<HistoryPage>,
    has_rows: bool,
}

impl JsonDocument {
    /// The text that this page adds.
    pub(super) fn add(&mut self, mut page: HistoryPage) -> String {
        let rows = std::mem::take(&mut page.rows);
        let mut text = String::new();
        if self.first.is_none() {
            text = around_rows(&page).0;
            self.first = Some(page);
        }
        for row in &rows {
            if std::mem::replace(&mut self.has_rows, true) {
                text.push(',');
            }
            for line in indented(row).lines() {
                text.push_str(ROW_INDENT);
                text.push_str(line);
            }
        }
        text
    }

    /// The text after the last row, with what all pages together lack. `None` if there was no page.
    pub(super) fn end(
        self,
        silent: &[String],
        missing_since: &BTreeMap<String, Time>,
        notes: &[String],
    ) -> Option<String> {
        let all = HistoryPage {
            next: None,
            silent: silent.to_vec(),
            missing_since: missing_since.clone(),
            notes: notes.to_vec(),
            ..self.first?
        };
        Some(format!("{}{}", if self.has_rows { "\n  " } else { "" }, around_rows(&all).1))
    }
}

/// The text of a page without rows, before and after their position.
fn around_rows(page: &HistoryPage) -> (String, String) {
    let mut before = indented(page);
    let after = before.split_off(before.find(ROWS_START).expect("a page has rows") + ROWS_START.len());
    (before, after)
}

fn indented(value: &impl Serialize) -> String {
    escape::json(&serde_json::to_string_pretty(value).expect("a page serializes to JSON"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(values: &[u32], next: Option<&str>) -> HistoryPage {
        let row = |value| {
            serde_json::json!({"time": "t", "region": "r", "node": "n", "channel": "c", "value": value,
                "quality": "good", "note": "\n  \"rows\": ["})
        };
        let page = serde_json::json!({"schema": "s", "answered_by": "n", "since": "a", "until": "b", "next": next,
            "rows": values.iter().map(row).collect::<Vec<_>>(), "silent": []});
        serde_json::from_value(page).unwrap()
    }

    #[test]
    fn pages_are_printed_as_one_page_with_all_their_rows() {
        let splits: [&[&[u32]]; 4] = [&[&[]], &[&[1, 2]], &[&[], &[1], &[], &[2, 3]], &[&[], &[]]];
        for pages in splits {
            let mut document = JsonDocument::default();
            let mut text: String = pages.iter().map(|values| document.add(page(values, Some("later")))).collect();
            let silent = vec!["gw-2".to_owned()];
            text += &document.end(&silent, &BTreeMap::new(), &[]).unwrap();
            assert_eq!(text, indented(&HistoryPage { silent, ..page(&pages.concat(), None) }));
        }
    }
}
