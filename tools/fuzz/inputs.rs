//! Inputs for the property tests of parsers: valid examples, changed with the format's own tokens, edge cases,
//! arbitrary Unicode and arbitrary bytes.

use std::cell::Cell;
use std::path::PathBuf;
use std::{env, fs};

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, TestRunner};

/// Escapes, characters whose length changes with case or normalization, and the limits of numbers and times.
#[rustfmt::skip]
const EDGE_CASES: &[&str] = &[
    "%", "%C3", "%C3%BC", "%20", "\\", "\"", "'", "/", "*", "**", "[", "]", "{", "}", "@", ":", ",", ".", "=", " ", "\n",
    "\r", "\t", "\0", "Ö", "ß", "İ", "\u{212A}", "温", "😀", "u\u{308}", "\u{A0}", "\u{FEFF}", "\u{202E}", "−", "°", "٣",
    "0", "-0", "-1", "24", "60", "9999", "1e308", "-1.7e308", "1e999", "5e-324", "nan", "inf", "null", "true",
    "4294967296", "9223372036854775807", "-9223372036854775808", "18446744073709551615",
    "0000-01-01T00:00:00Z", "9999-12-31 23:59:59", "-009999-01-01",
];

/// Replaces some tokens with other bytes.
#[derive(Clone, Debug)]
struct Edit {
    position: Index,
    /// Whether the position is at a number or within quotes. Most other edits only break the syntax.
    is_in_value: bool,
    removed: usize,
    inserted: Vec<u8>,
}

/// Runs an entry function on its examples, and on `cases` generated inputs.
///
/// If `FUZZ_CORPUS` names a folder, the accepted inputs are saved below it, as seeds of the fuzz target `name`.
pub(crate) fn check(name: &str, entry: fn(&[u8]) -> bool, examples: &[impl AsRef<[u8]>], cases: u32) {
    let examples: Vec<&[u8]> = examples.iter().map(AsRef::as_ref).collect();
    let corpus = env::var_os("FUZZ_CORPUS").map(|folder| PathBuf::from(folder).join(name));
    let accepted = Cell::new(0);
    let run = |input: &[u8]| {
        if !entry(input) {
            return;
        }
        accepted.set(accepted.get() + 1);
        if let Some(folder) = &corpus {
            fs::create_dir_all(folder).unwrap();
            fs::write(folder.join(format!("seed-{}", accepted.get())), input).unwrap();
        }
    };

    examples.iter().for_each(|example| run(example));
    assert!(accepted.get() * 4 >= examples.len() * 3, "only {} of the examples are accepted", accepted.get());

    let mut runner = TestRunner::new(Config { cases, failure_persistence: None, ..Config::default() });
    let result = runner.run(&inputs(&examples).prop_map(Input), |input| {
        run(&input.0);
        Ok(())
    });
    result.unwrap_or_else(|error| panic!("{error}"));

    // Inputs that are refused at once test little.
    assert!(accepted.get() >= cases as usize / 20, "only {} of {cases} inputs are accepted", accepted.get());
}

/// Bytes that are shown as text if they are UTF-8.
struct Input(Vec<u8>);

impl std::fmt::Debug for Input {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match str::from_utf8(&self.0) {
            Ok(text) => write!(f, "{text:?}"),
            Err(_) => write!(f, "b\"{}\"", self.0.escape_ascii()),
        }
    }
}

fn inputs(examples: &[&[u8]]) -> impl Strategy<Value = Vec<u8>> + use<> {
    let examples: Vec<_> = examples.iter().map(|example| tokens(example)).collect();
    let short = prop_oneof![
        4 => select(examples.concat()),
        4 => select(EDGE_CASES).prop_map(Vec::from),
        2 => vec(any::<char>(), 0..4).prop_map(|chars| String::from_iter(chars).into_bytes()),
        1 => vec(any::<u8>(), 0..4),
    ]
    .boxed();
    // Long runs reach the limits of names, units and notes.
    let long = (short.clone(), 2..120_usize).prop_map(|(bytes, count)| bytes.repeat(count));
    let fragment = prop_oneof![9 => short, 1 => long].boxed();

    let edit = (any::<Index>(), any::<bool>(), 0..3_usize, fragment.clone())
        .prop_map(|(position, is_in_value, removed, inserted)| Edit { position, is_in_value, removed, inserted });
    let edits = prop_oneof![vec(edit.clone(), 1), vec(edit, 2..5)];
    prop_oneof![
        16 => (select(examples), edits).prop_map(|(example, edits)| edited(example, edits)),
        2 => vec(fragment, 0..12).prop_map(|all| all.concat()),
        1 => vec(any::<char>(), 0..60).prop_map(|chars| String::from_iter(chars).into_bytes()),
        1 => vec(any::<u8>(), 0..200),
    ]
}

/// Splits an example into words, numbers and single other bytes. No character is cut.
fn tokens(example: &[u8]) -> Vec<Vec<u8>> {
    let is_in_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii();
    example.chunk_by(|a, b| is_in_word(a) && is_in_word(b)).map(Vec::from).collect()
}

fn edited(mut tokens: Vec<Vec<u8>>, edits: Vec<Edit>) -> Vec<u8> {
    for Edit { position, is_in_value, removed, inserted } in edits {
        let values = value_positions(&tokens);
        let start =
            if is_in_value && !values.is_empty() { *position.get(&values) } else { position.index(tokens.len() + 1) };
        tokens.splice(start..tokens.len().min(start + removed), [inserted]);
    }
    tokens.concat()
}

/// The positions of numbers, and of the tokens that follow an opening quote, up to the closing one.
fn value_positions(tokens: &[Vec<u8>]) -> Vec<usize> {
    let mut positions = Vec::new();
    let mut is_quoted = false;
    for (position, token) in tokens.iter().enumerate() {
        if is_quoted || token.first().is_some_and(u8::is_ascii_digit) {
            positions.push(position);
        }
        is_quoted ^= token == b"\"";
    }
    positions
}
