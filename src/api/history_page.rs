//! A page of the history as gateways and the command line hold it, and its two forms in JSON.
//!
//! Most readings of a channel differ only in time and value, so their rows share the rest. With `format=packed` the
//! response shares it too.

use std::sync::Arc;

use jiff::Timestamp;
use serde::Deserialize;

use crate::model::{HistoryPage, HistoryRow};
use crate::packed::{Entry, Packed};
use crate::request::Call;
use crate::{Time, rfc3339};
use sensorctl_values::lookup::Lookup;
use sensorctl_values::time::Wall;

/// A page whose rows share their templates. It is read from either form.
#[derive(Clone, Debug, Deserialize)]
#[serde(try_from = "HistoryPage")]
pub struct Page {
    /// All but the rows.
    pub head: HistoryPage,
    pub rows: Vec<PageRow>,
}

/// A [`HistoryRow`] in 32 bytes.
#[derive(Clone, Debug)]
pub struct PageRow {
    pub time: Wall,
    pub value: Option<f64>,
    /// All other fields. Its own time is empty, and it has no value.
    pub template: Arc<HistoryRow>,
}

/// Why a response is no page: the gateway is at fault.
#[derive(Debug, thiserror::Error)]
pub enum PageError {
    #[error("{0:?} is not the time of a row")]
    Time(String),
    #[error("there is no template {0}")]
    UnknownTemplate(u32),
}

impl Page {
    /// This query, to be answered in the packed form.
    pub fn call(query: Call<HistoryPage>) -> Call<Self> {
        query.with("format", "packed").retyped()
    }

    /// The response with a JSON object for each row.
    pub fn into_plain(self) -> HistoryPage {
        let mut times = TimeTexts::default();
        let plain = |row: PageRow| HistoryRow {
            time: times.of(row.time).into(),
            value: row.value,
            ..Arc::unwrap_or_clone(row.template)
        };
        HistoryPage { rows: self.rows.into_iter().map(plain).collect(), ..self.head }
    }

    /// The response whose `rows` are only templates.
    pub fn into_packed(self) -> HistoryPage {
        let mut templates = Vec::new();
        let mut known = Lookup::<*const HistoryRow, ()>::default();
        let mut packed = Packed::default();
        for PageRow { time, value, template } in &self.rows {
            let index = known.position(&Arc::as_ptr(template)).unwrap_or_else(|| {
                known.insert(Arc::as_ptr(template), ());
                templates.push(HistoryRow::clone(template));
                templates.len() - 1
            });
            packed.push(Entry { template: index as u32, time: *time, value: *value });
        }
        HistoryPage { rows: templates, packed: Some(packed), ..self.head }
    }
}

impl TryFrom<HistoryPage> for Page {
    type Error = PageError;

    fn try_from(mut head: HistoryPage) -> Result<Self, PageError> {
        let listed = std::mem::take(&mut head.rows).into_iter();
        let Some(packed) = head.packed.take() else {
            return Ok(Self { head, rows: listed.map(PageRow::try_from).collect::<Result<_, _>>()? });
        };
        let templates: Vec<_> = listed.map(Arc::new).collect();
        let mut rows = Vec::with_capacity(packed.count());
        for Entry { template, time, value } in packed.entries() {
            let template = templates.get(template as usize).ok_or(PageError::UnknownTemplate(template))?;
            rows.push(PageRow { time, value, template: Arc::clone(template) });
        }
        Ok(Self { head, rows })
    }
}

impl PageRow {
    /// A row at this time, with a template of its own.
    pub fn new(time: Wall, row: HistoryRow) -> Self {
        Self { time, value: row.value, template: Arc::new(HistoryRow { time: Time::default(), value: None, ..row }) }
    }

    /// What rows are sorted by.
    pub fn key(&self) -> (Wall, &str, &str) {
        (self.time, &self.template.node, &self.template.channel)
    }
}

impl TryFrom<HistoryRow> for PageRow {
    type Error = PageError;

    fn try_from(row: HistoryRow) -> Result<Self, PageError> {
        match row.time.parse::<Timestamp>().map(|time| u64::try_from(time.as_millisecond())) {
            Ok(Ok(millis)) => Ok(Self::new(Wall::from_millis(millis), row)),
            _ => Err(PageError::Time(row.time.into())),
        }
    }
}

/// Formats a time once for neighbouring rows that share it.
#[derive(Default)]
pub(super) struct TimeTexts(Option<(Wall, Time)>);

impl TimeTexts {
    pub(super) fn of(&mut self, time: Wall) -> &str {
        self.0.take_if(|(last, _)| *last != time);
        &self.0.get_or_insert_with(|| (time, rfc3339(time))).1
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn response(rows: Value) -> Value {
        json!({"schema": "", "answered_by": "gw-1", "since": "", "until": "", "rows": rows, "silent": ["gw-2"]})
    }

    fn row(second: u8, value: Option<f64>) -> Value {
        let time = format!("2024-01-01T00:00:0{second}.000Z");
        json!({"time": time, "node": "gw-1", "region": "main", "channel": "a", "value": value, "quality": "good"})
    }

    #[test]
    fn both_forms_have_the_same_rows_and_a_shared_template_is_sent_once() {
        let plain = response(json!([row(0, Some(0.1)), row(1, Some(-2.0)), row(1, None)]));
        let mut page: Page = serde_json::from_value(plain.clone()).unwrap();
        page.rows[2].template = Arc::clone(&page.rows[0].template);

        let packed = page.into_packed();

        assert_eq!(packed.rows.len(), 2);
        let back: Page = serde_json::from_slice(&serde_json::to_vec(&packed).unwrap()).unwrap();
        assert_eq!(back.into_plain(), serde_json::from_value(plain).unwrap());
    }

    #[test]
    fn a_row_without_a_template_or_a_time_fails_its_page() {
        let why = |response| serde_json::from_value::<Page>(response).unwrap_err().to_string();
        let mut packed = response(json!([row(0, None)]));
        packed["packed"] = "AQAAAAIAAAAAAAAAAAAAAAAA+D8=".into();
        assert_eq!(why(packed), "there is no template 1");
        let mut plain = response(json!([row(0, None)]));
        plain["rows"][0]["time"] = "noon".into();
        assert_eq!(why(plain), "\"noon\" is not the time of a row");
    }
}
