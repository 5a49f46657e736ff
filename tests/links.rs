//! The links of the README and the manual lead somewhere, and the manual's index names every page.

use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn every_link_leads_to_a_file_or_a_heading() {
    let others = ["README.md", "CHANGELOG.md", ".github/CONTRIBUTING.md", ".github/SECURITY.md"];
    for page in pages().into_iter().chain(others.map(|file| root().join(file))) {
        let text = fs::read_to_string(&page).unwrap();
        let prose = without_code(&text);
        for label in enclosed(&prose, "][", ']') {
            assert!(prose.contains(&format!("\n[{label}]: ")), "{}: [{label}] is not defined", page.display());
        }
        for target in enclosed(&prose, "](", ')').chain(enclosed(&prose, "]: ", '\n')) {
            let exists = match target.strip_prefix('#') {
                Some(anchor) => anchors(&text).any(|heading| heading == anchor),
                None => target.starts_with("https://") || page.with_file_name(target).exists(),
            };
            assert!(exists, "{}: {target} does not exist", page.display());
        }
    }
}

#[test]
fn every_page_is_in_the_index_and_in_rustdoc() {
    let (index, modules) = (include_str!("../src/docs/README.md"), include_str!("../src/docs/mod.rs"));
    for page in pages().iter().filter(|page| !page.ends_with("README.md")) {
        let file = page.strip_prefix(root().join("src/docs")).unwrap().to_str().unwrap();
        assert!(index.contains(&format!("]: {file}\n")), "src/docs/README.md lacks {file}");
        assert!(modules.contains(&format!("\"{file}\"")), "src/docs/mod.rs lacks {file}");
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn pages() -> Vec<PathBuf> {
    let folders = ["src/docs", "src/docs/reference", "src/docs/developers"];
    let files = folders.into_iter().flat_map(|folder| fs::read_dir(root().join(folder)).unwrap());
    files.map(|file| file.unwrap().path()).filter(|path| path.extension().is_some_and(|end| end == "md")).collect()
}

/// The text outside of code blocks and code spans.
fn without_code(text: &str) -> String {
    let outside_blocks: String = text.split("```").step_by(2).collect();
    outside_blocks.split('`').step_by(2).collect()
}

fn enclosed<'a>(text: &'a str, open: &'a str, close: char) -> impl Iterator<Item = &'a str> {
    text.split(open).skip(1).filter_map(move |rest| rest.split(close).next())
}

fn anchors(text: &str) -> impl Iterator<Item = String> {
    let headings = text.lines().filter_map(|line| line.strip_prefix('#'));
    headings.map(|heading| heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-"))
}
