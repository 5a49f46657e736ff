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
    let dir = PathBuf::from(var("OUT_DIR")?);
    if var("PROFILE")? == "release" && links_with_lld(&dir)? {
        let script = dir.join("layout.ld");
        fs::write(&script, script_of(&fs::read_to_string(FUNCTIONS)?))?;
        println!("cargo::rustc-link-arg-bins=-T{}", script.display());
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

/// True if the linker is LLD, which writes its name into what it links. GNU ld needs minutes for so many patterns.
fn links_with_lld(dir: &Path) -> Result<bool, Box<dyn Error>> {
    let (source, program) = (dir.join("empty.rs"), dir.join("empty"));
    fs::write(&source, "fn main() {}")?;
    let mut rustc = Command::new(var("RUSTC")?);
    rustc.arg(source).arg("-o").arg(&program).args(["--target", &var("TARGET")?]);
    rustc.args(var("CARGO_ENCODED_RUSTFLAGS")?.split_terminator('\x1f'));
    rustc.args(var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let is_lld = |text: &[u8]| text.starts_with(b"Linker: ") && String::from_utf8_lossy(text).contains("LLD");
    Ok(rustc.output()?.status.success() && fs::read(program)?.split(|byte| *byte == 0).any(is_lld))
}
