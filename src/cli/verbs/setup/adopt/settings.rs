//! Rewrites the configuration of a gateway from `init` or `join` for the service.

use std::ffi::OsString;
use std::path::{Component, Path, PathBuf};

use toml_edit::{DocumentMut, Item, Value};

use crate::verbs::setup::account::Account;
use crate::verbs::setup::machine::DATA_DIR;
use crate::verbs::setup::sandbox;
use sensorctl_config::RawNode;
use sensorctl_config::drop_ins::DropIn;

/// The settings of `[node]` that the service has in `joined.toml`, like all of `[cluster]`.
const JOINED: [&str; 4] = ["id", "region", "uplink", "direct_links"];
/// Settings that name what another program writes or the kernel provides. A copy would never change.
const LIVE: [&str; 3] = ["path", "serial", "root"];

/// The service's configuration.
#[derive(Default)]
pub(super) struct Settings {
    pub text: String,
    /// The files beside the former configuration that it names, relative to their folder.
    pub files: Vec<PathBuf>,
    /// The name and the text of each drop-in file.
    pub drop_ins: Vec<(OsString, String)>,
    /// What would not work in the service.
    pub obstacles: Vec<String>,
}

impl Settings {
    /// Converts the `text` of a file in `folder`. `None` if it is no valid configuration.
    pub(super) fn convert(text: &str, folder: &Path, account: Account) -> Option<Self> {
        let mut settings = Self::default();
        let mut document = settings.convert_paths(text, folder, account)?;

        document.remove("cluster");
        let node = document.get_mut("node")?.as_table_like_mut()?;
        for key in JOINED {
            node.remove(key);
        }
        set(node.entry("data_dir").or_insert(Item::None), DATA_DIR);
        Some(Self { text: document.to_string(), ..settings })
    }

    /// Converts a drop-in file of the file in `folder`.
    pub(super) fn with_drop_in(mut self, file: &DropIn, folder: &Path, account: Account) -> Option<Self> {
        let document = self.convert_paths(file.text.as_ref().ok()?, folder, account)?;
        self.drop_ins.push((file.path.file_name()?.to_owned(), document.to_string()));
        Some(self)
    }

    /// A file with the paths that the service needs. Notes its files and obstacles.
    fn convert_paths(&mut self, text: &str, folder: &Path, account: Account) -> Option<DocumentMut> {
        let mut document: DocumentMut = text.parse().ok()?;
        let Self { files, obstacles, .. } = self;

        for setting in RawNode::parse(text).ok()?.paths().iter().filter(|setting| !setting.text().is_empty()) {
            let (location, text) = (setting.location(), setting.text());
            let is_live = location.last().is_some_and(|key| LIVE.contains(key));
            match file_in(folder, text) {
                Some(file) if !is_live => {
                    set(item_at(document.as_item_mut(), &location)?, &format!("./{}", file.display()));
                    files.push(file);
                }
                Some(file) => obstacles.push(format!(
                    "{} is in the former gateway's folder, which the service cannot see; move it, for instance to /srv",
                    folder.join(file).display()
                )),
                None if location.contains(&"command") => obstacles.extend(sandbox::of_program(text, account)),
                None => obstacles.extend(sandbox::of_path(text, account)),
            }
        }
        obstacles.extend(other_obstacles(&text.parse::<toml::Table>().ok()?, account));
        Some(document)
    }
}

/// The relative path of the file that `text` names, if that is within `folder`.
fn file_in(folder: &Path, text: &str) -> Option<PathBuf> {
    let path = folder.join(text);
    let relative = path.strip_prefix(folder).ok()?;
    let is_within = relative.components().all(|part| part != Component::ParentDir);
    (is_within && path.is_file()).then(|| relative.to_owned())
}

fn item_at<'a>(root: &'a mut Item, location: &[&str]) -> Option<&'a mut Item> {
    location.iter().try_fold(root, |item, step| match step.parse::<usize>() {
        Ok(index) if !item.is_table_like() => item.get_mut(index),
        _ => item.get_mut(*step),
    })
}

/// Changes a value, and keeps its comment.
fn set(item: &mut Item, text: &str) {
    let mut value = Value::from(text);
    *value.decor_mut() = item.as_value().map(|old| old.decor().clone()).unwrap_or_default();
    *item = Item::Value(value);
}

/// The obstacles in the arguments of commands, the folders of outputs, and ports.
fn other_obstacles(file: &toml::Table, account: Account) -> Vec<String> {
    fn text<'a>(table: &'a toml::Value, key: &str) -> &'a str {
        table.get(key).and_then(toml::Value::as_str).unwrap_or_default()
    }
    let tables = |name: &str| file.get(name).and_then(toml::Value::as_array).into_iter().flatten();

    let mut obstacles = Vec::new();
    for command in tables("sources").chain(tables("send")).filter_map(|table| table.get("command")?.as_array()) {
        obstacles.extend(sandbox::of_command(&Vec::from_iter(command.iter().filter_map(toml::Value::as_str)), account));
    }
    obstacles.extend(tables("outputs").filter_map(|output| sandbox::of_destination(text(output, "url"), account)));
    for table in tables("sources").chain(file.get("node")) {
        obstacles.extend(["listen", "api"].into_iter().filter_map(|key| sandbox::of_address(text(table, key))));
    }
    obstacles
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_config::drop_ins;

    #[test]
    fn files_beside_the_configuration_move_with_it_unless_another_program_writes_them() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["schlüssel", "read.sh", "log.csv"] {
            std::fs::write(folder.path().join(name), "").unwrap();
        }
        let text = format!(
            "[node]\nid = 'gw-2'\napi = '127.0.0.1:7501' # mine\ndata_dir = 'data'\n[cluster.voters]\nmain = ['gw-1']\n\
             [mqtt]\npassword_file = '{0}/schlüssel'\n\
             [[sources]]\nkind = 'exec'\ncommand = ['{0}/read.sh', '-q']\n\
             [[sources]]\nkind = 'file'\npath = 'log.csv'\n",
            folder.path().display()
        );

        let Settings { text, files, obstacles, .. } = Settings::convert(&text, folder.path(), Account::CALLER).unwrap();

        let expected = "[node]\napi = '127.0.0.1:7501'\ndata_dir = '/var/lib/sensorctl'\n[mqtt]\npassword_file = './schlüssel'\n\
             [[sources]]\nkind = 'exec'\ncommand = ['./read.sh', '-q']\n[[sources]]\nkind = 'file'\npath = 'log.csv'\n";
        assert_eq!(text.parse::<toml::Table>(), expected.parse());
        assert!(text.contains("# mine"), "{text}");
        assert_eq!(files, ["schlüssel", "read.sh"].map(PathBuf::from));
        assert!(matches!(&obstacles[..], [only] if only.contains("log.csv")), "{obstacles:?}");
    }

    #[test]
    fn a_drop_in_file_moves_with_the_files_that_it_names() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.toml");
        std::fs::create_dir(drop_ins::folder(&path)).unwrap();
        let source = |program: &str| format!("[[sources]]\nkind = 'exec'\ncommand = [\"{program}\"]\n");
        let script = folder.path().join("read.sh");
        std::fs::write(drop_ins::folder(&path).join("kühl.toml"), source(script.to_str().unwrap())).unwrap();
        for file in [&path, &script] {
            std::fs::write(file, "[node]").unwrap();
        }

        let own = Settings::convert("[node]", folder.path(), Account::CALLER).unwrap();
        let all = own.with_drop_in(&drop_ins::read(&path)[0], folder.path(), Account::CALLER).unwrap();
        assert_eq!(all.drop_ins, [("kühl.toml".into(), source("./read.sh"))]);
        assert_eq!(all.files, [PathBuf::from("read.sh")]);
    }
}
