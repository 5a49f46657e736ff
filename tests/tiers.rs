//! Every ignored test belongs to a tier that a documented command runs: an alias in `.cargo/config.toml`, or `tools/check`.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

fn rust_files(folder: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
        let path = entry.path();
        if entry.file_type().unwrap().is_dir() {
            rust_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

struct IgnoredTest {
    name: String,
    is_long: bool,
    file: PathBuf,
}

fn ignored_tests() -> Vec<IgnoredTest> {
    let mut files = Vec::new();
    for folder in ["src", "tests"] {
        rust_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &mut files);
    }

    let mut tests = Vec::new();
    for file in files {
        let text = fs::read_to_string(&file).unwrap();
        let mut lines = text.lines().map(str::trim);
        while let Some(attribute) = lines.find(|line| line.starts_with("#[ignore")) {
            let (_, signature) = lines.find_map(|line| line.split_once("fn ")).unwrap();
            let name = signature.split('(').next().unwrap().to_owned();
            tests.push(IgnoredTest { name, is_long: attribute == r#"#[ignore = "long"]"#, file: file.clone() });
        }
    }
    tests
}

#[test]
fn every_ignored_test_has_a_tier() {
    let tests = ignored_tests();

    for test in &tests {
        assert_ne!(test.is_long, test.name.starts_with("opt_in_"), "{}", test.name);
    }
    assert!(tests.iter().any(|test| test.is_long), "the search finds no long test");
}

#[test]
fn long_tests_are_only_in_the_targets_whose_long_tier_ci_runs() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for test in ignored_tests().iter().filter(|test| test.is_long) {
        let file = test.file.strip_prefix(root).unwrap();
        let is_listed = ["tests/real", "tests/chaos", "tests/sim.rs"].iter().any(|target| file.starts_with(target));
        let is_unit_test = file.starts_with("src") && file.iter().nth(2).is_some_and(|folder| folder != "tests");
        assert!(is_listed || is_unit_test, "add the target of {} to .ci/run", file.display());
    }
}

#[test]
fn tools_check_lists_exactly_the_opt_in_tests() {
    let tests = ignored_tests();
    let written: BTreeSet<&str> = tests.iter().filter(|test| !test.is_long).map(|test| test.name.as_str()).collect();

    let script = include_str!("../tools/check");
    let listed: BTreeSet<&str> = script
        .lines()
        .filter_map(|line| line.split_whitespace().next())
        .filter(|word| word.starts_with("opt_in_"))
        .collect();

    let differing: Vec<_> = written.symmetric_difference(&listed).collect();
    assert!(differing.is_empty(), "the table in tools/check lacks these tests, or they are gone: {differing:#?}");
}
