use std::os::unix::fs::{chown, lchown, symlink};

use super::*;
use crate::{ConfigKind, NodeConfig, Overrides, check};

/// A gateway's file with the source `own`, and its folder of drop-in files.
struct Files {
    dir: tempfile::TempDir,
    file: PathBuf,
}

impl Files {
    fn with(drop_ins: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("gateway.toml");
        fs::write(&file, format!("[cluster.voters]\nmain = ['gw-1']\n{}", source("own"))).unwrap();
        fs::create_dir(folder(&file)).unwrap();

        let files = Self { dir, file };
        for (name, text) in drop_ins {
            files.write(name, text);
        }
        files
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let path = folder(&self.file).join(name);
        fs::write(&path, text).unwrap();
        path
    }

    fn start(&self) -> NodeConfig {
        NodeConfig::load(&self.file, &Overrides::default()).unwrap()
    }

    fn sources_at_start(&self) -> Vec<String> {
        self.start().sources.iter().map(|source| source.name().to_owned()).collect()
    }

    fn mistake(&self) -> String {
        check(&self.file).unwrap_err().to_string()
    }
}

fn source(name: &str) -> String {
    format!("[[sources]]\nkind = 'simulated'\nname = '{name}'\n")
}

#[test]
fn files_are_appended_in_the_order_of_their_names_and_hidden_ones_are_ignored() {
    let as_on_windows = format!("\u{feff}{}", source("kühl").replace('\n', "\r\n"));
    let ignored = [".a.toml", "a.toml~", "a.toml.dpkg-old"].map(|name| (name, "no TOML"));
    let files = Files::with(&ignored);
    for (name, text) in [("ü.toml", &*as_on_windows), ("10.toml", &source("first")), ("empty.toml", "# later")] {
        files.write(name, text);
    }

    assert_eq!(files.sources_at_start(), ["own", "first", "kühl"]);
    assert_eq!(check(&files.file).unwrap(), (ConfigKind::Node, Vec::new()));
    assert!(files.start().to_toml_without_secrets().contains("kühl"));
}

#[test]
fn a_relative_path_is_one_beside_the_gateways_file() {
    let files = Files::with(&[("a.toml", "[[send]]\nname = 'duty'\nwebhook_file = 'hook'\n")]);
    assert_eq!(Path::new(&files.start().sends[0].webhook_file), files.dir.path().join("hook"));
}

#[test]
fn a_mistake_names_its_file_and_line_and_a_start_skips_only_that_file() {
    for (text, place) in [
        ("\n[[sources]]\nkind = 'simulatet'\n", "b.toml:3"),
        ("[[sources]\n", "b.toml:1"),
        ("# mine\n[node]\nid = 'other'\n", "b.toml:2: node is not for a drop-in file"),
        (&*(source("fine") + &source("first")), "b.toml:6: sources.name of first is used"),
        ("[[outputs]]\nkind = 'influx'\nurl = 'nowhere'\n", "b.toml:3"),
    ] {
        let files = Files::with(&[("a.toml", &source("first")), ("b.toml", text), ("c.toml", &source("last"))]);
        assert!(files.mistake().contains(place), "{}", files.mistake());
        assert_eq!(files.sources_at_start(), ["own", "first", "last"]);
        assert!(matches!(&files.start().skipped[..], [(only, _)] if only.ends_with("b.toml")));
    }
}

#[test]
fn a_mistake_in_the_gateways_own_file_still_stops_it() {
    let files = Files::with(&[("a.toml", &source("first"))]);
    fs::write(&files.file, format!("[cluster.voters]\nmain = ['gw-1']\n{0}{0}", source("own"))).unwrap();
    let error = NodeConfig::load(&files.file, &Overrides::default()).unwrap_err().to_string();
    assert!(error.contains("gateway.toml:8"), "{error}");
}

#[test]
fn what_belongs_to_another_user_is_a_mistake() {
    const OWNER: u32 = 4001;
    const STRANGER: u32 = 4002;
    let files = Files::with(&[]);
    let path = files.write("a.toml", &source("first"));
    if !rustix::process::geteuid().is_root() {
        let own = path.metadata().unwrap().uid();
        return assert_eq!([own, own + 1].map(|owner| owned(&path, owner).is_ok()), [true, false]);
    }

    chown(&files.file, Some(OWNER), None).unwrap();
    for target in [&path, &folder(&files.file)] {
        chown(target, Some(STRANGER), None).unwrap();
        assert!(files.mistake().contains(&format!("{}: belongs neither", target.display())));
        assert_eq!(files.sources_at_start(), ["own"]);
        chown(target, Some(OWNER), None).unwrap();
        assert_eq!(files.sources_at_start(), ["own", "first"]);
    }

    let (link, target) = (folder(&files.file).join("b.toml"), files.write(".target", &source("linked")));
    symlink(&target, &link).unwrap();
    for changed in [&link, &target] {
        assert_eq!(files.sources_at_start(), ["own", "first", "linked"]);
        lchown(changed, Some(STRANGER), None).unwrap();
        assert_eq!(files.sources_at_start(), ["own", "first"]);
        lchown(changed, Some(0), None).unwrap();
    }
}

#[test]
fn a_new_changed_or_deleted_file_is_an_edit_and_a_comment_is_none() {
    let files = Files::with(&[("a.toml", &source("first"))]);
    let origin = files.start().origin.unwrap();
    let is_edited_by = |name, text: &str| {
        files.write(name, text);
        origin.is_edited()
    };

    assert!(!is_edited_by("a.toml", &(source("first") + "# mine")) && !is_edited_by("b.toml", "# later"));
    assert!(is_edited_by("b.toml", &source("second")) && is_edited_by("b.toml", "["));
    assert!(!is_edited_by("b.toml", "") && is_edited_by("a.toml", &source("other")));
    fs::remove_dir_all(folder(&files.file)).unwrap();
    assert!(origin.is_edited());
}

#[test]
fn a_drop_in_file_is_checked_alone_before_it_is_installed_and_with_its_gateway_afterwards() {
    let files = Files::with(&[]);
    let elsewhere = files.dir.path().join("fleet.toml");
    fs::write(&elsewhere, source("own")).unwrap();
    assert_eq!(check(&elsewhere).unwrap().0, ConfigKind::DropIn);
    assert!(check(&files.write("fleet.toml", &source("own"))).unwrap_err().to_string().contains("fleet.toml:3"));

    fs::write(&elsewhere, source("own").repeat(2)).unwrap();
    assert!(check(&elsewhere).unwrap_err().to_string().contains("fleet.toml:6"));
}
