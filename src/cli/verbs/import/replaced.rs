//! The stored readings that an import writes over, which `--undo` puts back.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::client::home::read_json;
use crate::error::CliError;
use crate::verbs::import::imported::{Comparison, Imported};
use crate::verbs::import::stored::compare_each;
use sensorctl_api::history_page::PageRow;
use sensorctl_api::model::HistoryRow;
use sensorctl_runtime::file;

/// By channel.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Replaced(BTreeMap<String, Originals>);

/// The replaced readings of one channel.
#[derive(Default, Serialize, Deserialize)]
struct Originals {
    /// The fields other than time and value, which most readings share.
    templates: Vec<HistoryRow>,
    /// By the time in milliseconds since 1970: the value, and the position of the template.
    readings: BTreeMap<i64, (Option<f64>, usize)>,
}

impl Replaced {
    /// Finds what an import is about to replace. Where an `earlier` import of the table has its values stored, what that one
    /// has replaced stays. Returns `None` if this import only repeats or completes that one.
    pub(super) async fn find(
        client: &Client,
        node: &str,
        imported: &Imported,
        earlier: Option<&Self>,
    ) -> Result<Option<Self>, CliError> {
        let mut replaced = Self::default();
        let mut has_different = false;
        let mut has_same = false;
        compare_each(client, node, imported, |PageRow { time, value, template }, comparison| {
            let time_ms = time.as_millis().cast_signed();
            match comparison {
                Comparison::Different => {
                    has_different = true;
                    replaced.add(time_ms, *value, template);
                }
                Comparison::Same { .. } => {
                    has_same = true;
                    if let Some((value, template)) = earlier.and_then(|it| it.get(&template.channel, time_ms)) {
                        replaced.add(time_ms, value, template);
                    }
                }
                Comparison::Lacking | Comparison::Absent | Comparison::Rollup => {}
            }
        })
        .await?;

        let is_repeat = earlier.is_some() && has_same && !has_different;
        Ok((!is_repeat).then_some(replaced))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The value and the other fields of the reading that was stored for a channel and time.
    pub(super) fn get(&self, channel: &str, time_ms: i64) -> Option<(Option<f64>, &HistoryRow)> {
        let originals = self.0.get(channel)?;
        let (value, template) = originals.readings.get(&time_ms)?;
        Some((*value, originals.templates.get(*template)?))
    }

    /// Without a file, nothing was replaced.
    pub(super) fn load(path: &Path) -> Result<Self, CliError> {
        read_json(path).map(Option::unwrap_or_default)
    }

    /// Only the user may read the file, since reading the history may need a token.
    pub(super) fn save(&self, path: &Path) -> Result<(), CliError> {
        let saved = if self.is_empty() {
            std::fs::remove_file(path)
                .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
        } else {
            let json = serde_json::to_vec(self).expect("readings are JSON");
            file::replace_with(path, &json, &file::Options { mode: 0o600, ..file::Options::default() })
        };
        saved.map_err(|error| CliError::because(format!("cannot write {}", path.display()), &error))
    }

    fn add(&mut self, time_ms: i64, value: Option<f64>, template: &HistoryRow) {
        let Originals { templates, readings } = self.0.entry(template.channel.clone()).or_default();
        if templates.last() != Some(template) {
            templates.push(template.clone());
        }
        readings.insert(time_ms, (value, templates.len() - 1));
    }
}
