//! The links of the README and the manual lead somewhere, the manual's index names every page, and the README's figures are those of
//! the sections that it links to.

use std::fs;
use std::path::{Path, PathBuf};

#[test]
fn every_link_leads_to_a_file_or_a_heading() {
    let others =
        ["README.md", "CHANGELOG.md", ".github/CONTRIBUTING.md", ".github/SECURITY.md", "src/sim/oracles/README.md"];
    for page in pages().into_iter().chain(others.map(|file| root().join(file))) {
        let text = fs::read_to_string(&page).unwrap();
        let prose = without_code(&text);
        for label in enclosed(&prose, "][", ']') {
            assert!(prose.contains(&format!("\n[{label}]: ")), "{}: [{label}] is not defined", page.display());
        }
        for target in enclosed(&prose, "](", ')').chain(enclosed(&prose, "]: ", '\n')) {
            let exists = target.starts_with("https://") || resolve(&page, target).is_some();
            assert!(exists, "{}: {target} does not exist", page.display());
        }
    }
}

#[test]
fn every_page_is_in_the_index_and_in_rustdoc() {
    let (index, modules) = (include_str!("../src/docs/README.md"), include_str!("../src/sensorctl/docs.rs"));
    for page in pages().iter().filter(|page| !page.ends_with("README.md")) {
        let file = page.strip_prefix(root().join("src/docs")).unwrap().to_str().unwrap();
        assert!(index.contains(&format!("]: {file}\n")), "src/docs/README.md lacks {file}");
        assert!(modules.contains(&format!("\"{file}\"")), "src/sensorctl/docs.rs lacks {file}");
    }
}

#[test]
fn the_figures_of_the_readme_are_in_the_sections_that_they_link_to() {
    let readme = root().join("README.md");
    let figures = resolve(&readme, "#figures").unwrap();
    let rows: Vec<&str> = figures.lines().filter(|line| line.starts_with('|')).skip(2).collect();
    assert!(!rows.is_empty());

    for row in rows {
        let cells: Vec<&str> = row.split('|').collect();
        let target =
            enclosed(cells[1], "](", ')').next().unwrap_or_else(|| panic!("this row links to no section: {row}"));
        let section = resolve(&readme, target).unwrap();
        for figure in numbers(cells[2]) {
            assert!(
                numbers(&section).any(|number| number == figure),
                "README.md has {figure}, which is not in {target}"
            );
        }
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

/// The text that a link leads to: a section up to the next heading, or nothing for a link without an anchor.
fn resolve(page: &Path, target: &str) -> Option<String> {
    let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    if anchor.is_empty() {
        return path.exists().then(String::new);
    }

    let text = fs::read_to_string(path).ok()?;
    let mut lines = text.lines();
    lines.find(|line| line.starts_with('#') && anchor_of(line) == anchor)?;
    Some(lines.take_while(|line| !line.starts_with('#')).collect::<Vec<_>>().join("\n"))
}

fn anchor_of(heading: &str) -> String {
    heading.trim_start_matches(['#', ' ']).to_lowercase().replace(' ', "-")
}

/// Numbers as they are written, such as `1,400` and `0.07`.
fn numbers(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|character: char| !character.is_alphanumeric() && !",.".contains(character));
    words
        .map(|word| word.trim_end_matches([',', '.']))
        .filter(|word| word.starts_with(|first: char| first.is_ascii_digit()))
}
