//! Sets `PROGRAM_VERSION`: the package's version, with the commit as build metadata where that is known.

use std::path::Path;
use std::process::Command;

const COMMIT_DIGITS: usize = 7;

fn main() {
    println!("cargo::rerun-if-env-changed=SOURCE_COMMIT");
    let commit = std::env::var("SOURCE_COMMIT").ok().or_else(of_package).or_else(of_checkout).unwrap_or_default();
    let metadata = commit.get(..COMMIT_DIGITS).map(|digits| format!("+{digits}")).unwrap_or_default();
    println!("cargo::rustc-env=PROGRAM_VERSION={}{metadata}", env!("CARGO_PKG_VERSION"));
}

/// The commit that `cargo package` has recorded.
fn of_package() -> Option<String> {
    let json = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(json.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

fn of_checkout() -> Option<String> {
    // A vendored copy may lie within the repository of another project.
    if !Path::new(".git").exists() {
        return None;
    }
    for name in ["HEAD", "logs/HEAD"] {
        let path = rev_parse(&["--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    rev_parse(&["HEAD"])
}

fn rev_parse(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("rev-parse").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
