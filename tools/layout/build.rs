//! Tells the linker to put the functions that a gateway runs side by side, those that every reading goes through first.
//!
//! Linux maps code in pieces of 64 KiB. Scattered among the rest, these functions would bring nearly the whole program into a
//! gateway's memory, and a reading would touch hundreds of pages.
//!
//! `tools/layout/record` lists them. A name that matches nothing is passed over, so an outdated list costs speed and nothing else.

use std::env::var;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Patterns of the functions' names, one a line. An empty line ends a group, whose functions stay together.
const FUNCTIONS: &str = "tools/layout/functions.txt";
/// Code that the list cannot name: assembly, what is in C, and functions that the compiler thinks unlikely to run.
const UNLISTED: &str = "*(.text .text.unlikely.*) *libring-*(.text.*) *mimalloc*(.text.*)";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={FUNCTIONS}");
    if var("PROFILE")? != "release" {
        return Ok(());
    }
    let dir = PathBuf::from(var("OUT_DIR")?);
    let script = dir.join("layout.ld");
    fs::write(&script, script_of(&fs::read_to_string(FUNCTIONS)?))?;
    let option = format!("-T{}", script.display());
    if linker_takes(&option, &dir)? {
        println!("cargo::rustc-link-arg-bins={option}");
    }
    Ok(())
}

/// The linker script. The compiler gives each function a section of its name. With `INSERT` the script adds to
/// the linker's own layout instead of replacing it.
fn script_of(functions: &str) -> String {
    let group = |names: &str| {
        let names = names.lines().filter(|line| !line.starts_with('#'));
        format!("*({})\n", names.map(|name| format!(".text.{name}\n")).collect::<String>())
    };
    let groups: String = functions.split("\n\n").map(group).collect();
    format!("SECTIONS {{ .text.gateway : {{\n{groups}{UNLISTED} }} }} INSERT BEFORE .text;\n")
}

/// True if an empty program links with this option: not every linker reads such scripts.
fn linker_takes(option: &str, dir: &Path) -> Result<bool, Box<dyn Error>> {
    let source = dir.join("empty.rs");
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(var("RUSTC")?);
    rustc.arg(source).arg("--out-dir").arg(dir).args(["--target", &var("TARGET")?, &format!("-Clink-arg={option}")]);
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'));
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    Ok(rustc.output()?.status.success())
}
