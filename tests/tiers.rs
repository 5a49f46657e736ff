//! Every ignored test belongs to a tier that a documented command runs: see the aliases in `.cargo/config.toml`.

use std::fs;
use std::path::{Path, PathBuf};

const LONG_TESTS_MAX: usize = 150;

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

#[test]
fn every_ignored_test_has_a_tier_and_few_are_long() {
    let mut files = Vec::new();
    for folder in ["src", "tests"] {
        rust_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &mut files);
    }

    let mut long_tests = 0;
    for file in files {
        let text = fs::read_to_string(&file).unwrap();
        let mut lines = text.lines().map(str::trim);
        while let Some(attribute) = lines.find(|line| line.starts_with("#[ignore")) {
            let signature = lines.find(|line| line.contains("fn ")).unwrap();
            let is_long = attribute == r#"#[ignore = "long"]"#;
            assert_ne!(is_long, signature.contains("fn opt_in_"), "{}: {signature}", file.display());
            long_tests += usize::from(is_long);
        }
    }

    assert!((1..=LONG_TESTS_MAX).contains(&long_tests), "{long_tests} long tests: shorten some");
}
