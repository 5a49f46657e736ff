//! The crate's build script: lists the files of `builtin`, so that a new profile needs no change to the code.

use std::path::Path;
use std::{env, fs, io};

const FOLDER: &str = "profile/builtin";

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed={FOLDER}");
    let mut entries = Vec::new();
    for entry in fs::read_dir(FOLDER)? {
        let entry = entry?;
        if let Some(name) = entry.file_name().to_string_lossy().strip_suffix(".toml") {
            entries.push((name.to_owned(), fs::read_to_string(entry.path())?));
        }
    }
    entries.sort();
    let out = env::var_os("OUT_DIR").expect("cargo sets OUT_DIR");
    fs::write(Path::new(&out).join("profiles.rs"), format!("&{entries:?}"))
}
