//! Globs over names with slashes, matched in polynomial time.
//!
//! The `glob` crate takes exponential time for `*a*a*a*b` if a slash follows in the name. So it only gets single parts.

use std::fmt;

use glob::{Pattern, PatternError};

/// A glob in which `/` is matched only by itself or `**`.
#[derive(Clone, Debug, PartialEq)]
pub struct Glob {
    text: String,
    /// `None` stands for `**`.
    parts: Vec<Option<Pattern>>,
}

impl Glob {
    /// Reads a glob.
    ///
    /// # Errors
    /// If the `glob` crate refuses it.
    pub fn new(text: &str) -> Result<Self, PatternError> {
        Pattern::new(text)?;
        let mut parts = split(text);
        // At the end, `**` and `**/` stand for at least one part.
        match &mut parts[..] {
            [.., "**", last @ ""] => *last = "*",
            [.., "**"] => parts.push("*"),
            _ => {}
        }
        let parts = parts.into_iter().map(|part| (part != "**").then(|| Pattern::new(part)).transpose());
        Ok(Self { text: text.to_owned(), parts: parts.collect::<Result<_, _>>()? })
    }

    /// The text that it was read from.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Whether it matches the whole name.
    pub fn matches(&self, name: &str) -> bool {
        let mut wanted = self.parts.iter();
        let mut given = name.split('/');
        // After a mismatch, only the latest `**` needs to take another part.
        let mut retry = None;
        loop {
            match wanted.next() {
                Some(None) => retry = Some((wanted.clone(), given.clone())),
                Some(Some(glob)) if given.next().is_some_and(|part| glob.matches(part)) => {}
                None if given.next().is_none() => return true,
                _ => {
                    let Some((after, rest)) = &mut retry else { return false };
                    if rest.next().is_none() {
                        return false;
                    }
                    wanted = after.clone();
                    given = rest.clone();
                }
            }
        }
    }
}

impl fmt::Display for Glob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// Splits a valid glob at the slashes outside of brackets.
fn split(text: &str) -> Vec<&str> {
    let mut parts = Vec::new();
    let mut start = 0;
    let mut letters = text.char_indices();
    while let Some((at, letter)) = letters.next() {
        if letter == '/' {
            parts.push(&text[start..at]);
            start = at + 1;
        } else if letter == '[' {
            // The first member of a class may be `]`.
            letters.nth(usize::from(text[at..].starts_with("[!")));
            letters.find(|(_, letter)| *letter == ']');
        }
    }
    parts.push(&text[start..]);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pattern::OPTIONS;
    use crate::rng::Rng;

    #[test]
    fn it_accepts_and_matches_what_the_glob_crate_does() {
        let mut rng = Rng::new(1);
        let mut text = |from: &[&str]| (0..=rng.below(6)).map(|_| *rng.pick(from).unwrap()).collect::<String>();
        for _ in 0..5000 {
            let pattern = text(&["a", "ü", "/", "/", "*", "**/", "/**", "?", "[!/]", "[]a/]", "[", "]"]);
            assert_eq!(Glob::new(&pattern).is_ok(), Pattern::new(&pattern).is_ok(), "{pattern}");
            let (Ok(ours), Ok(theirs)) = (Glob::new(&pattern), Pattern::new(&pattern)) else { continue };
            for name in [(); 20].map(|()| text(&["a", "ü", "/"])) {
                assert_eq!(ours.matches(&name), theirs.matches_with(&name, OPTIONS), "{pattern} on {name}");
            }
        }
    }

    #[test]
    fn many_stars_before_a_slash_are_decided() {
        let glob = Glob::new(&format!("{}b/x", "*a".repeat(30))).unwrap();
        let part = "a".repeat(190);
        assert!(!glob.matches(&format!("{part}/x")) && glob.matches(&format!("{part}b/x")));
    }
}
