//! Patterns with placeholders: `{room}/**/temp` matches the channels of every room, and makes a group of each.

use std::collections::BTreeMap;

/// Matching names that occur twice is NP-complete, so such a template does not match if it needs more steps than this.
const REPEATED_STEPS_MAX: usize = 20_000;
/// The search for all ways in which a name fits gives up after this many steps.
const ALL_FITS_STEPS_MAX: usize = 1000;

/// A glob in which `{name}` stands for one part of a path, or for some characters of it.
///
/// `*` stands for anything within one part, `?` for one letter, and `**` for any number of parts.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Template {
    tokens: Vec<Token>,
    /// The names in braces, in order, each once.
    names: Vec<String>,
    /// The indices of the names that occur more than once.
    repeated: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq)]
enum Token {
    Literal(char),
    /// `?`
    AnyChar,
    /// `*`
    Star,
    /// `**` and the slash after it.
    DoubleStar,
    /// `{name}`, by its index among the names.
    Name(usize),
}

/// Why a text with braces is not a template.
#[derive(Debug, PartialEq, thiserror::Error)]
pub(crate) enum TemplateError {
    #[error("** must stand alone between slashes")]
    MisplacedDoubleStar,
    #[error("a pattern with {{names}} cannot have [brackets]")]
    Brackets,
    #[error("}} without {{")]
    UnopenedBrace,
    #[error("{{ without }}")]
    UnclosedBrace,
    #[error("{{{name}}} is not a valid name; write for instance {{room}}")]
    InvalidName { name: String },
}

impl Template {
    /// Reads a template; `None` if the text has no braces, and is a plain glob or name.
    ///
    /// # Errors
    /// The first syntax error.
    pub(crate) fn parse(text: &str) -> Option<Result<Self, TemplateError>> {
        text.contains(['{', '}']).then(|| Self::read(text))
    }

    /// The template for the names of what a rule makes: its `name`, followed by the placeholders of `pattern` if it has
    /// none itself.
    pub(crate) fn of_name(name: &str, pattern: &Self) -> Result<Self, TemplateError> {
        Self::parse(name).unwrap_or_else(|| {
            Self::read(&pattern.names.iter().fold(name.to_owned(), |text, name| format!("{text}/{{{name}}}")))
        })
    }

    fn read(text: &str) -> Result<Self, TemplateError> {
        let mut tokens = Vec::new();
        let mut names = Vec::new();
        let mut repeated = Vec::new();

        let mut rest = text;
        while let Some(letter) = rest.chars().next() {
            let begins_part = rest.len() == text.len() || text[..text.len() - rest.len()].ends_with('/');
            if let Some(after) = rest.strip_prefix("**") {
                let ends_part = after.is_empty() || after.starts_with('/');
                if !begins_part || !ends_part {
                    return Err(TemplateError::MisplacedDoubleStar);
                }
                tokens.push(Token::DoubleStar);
                rest = after.trim_prefix('/');
                continue;
            }

            rest = &rest[letter.len_utf8()..];
            tokens.push(match letter {
                '*' => Token::Star,
                '?' => Token::AnyChar,
                '[' | ']' => return Err(TemplateError::Brackets),
                '}' => return Err(TemplateError::UnopenedBrace),
                '{' => {
                    let (name, after) = rest.split_once('}').ok_or(TemplateError::UnclosedBrace)?;
                    let is_plain =
                        name.chars().all(|letter| letter.is_alphanumeric() || letter == '_' || letter == '-');
                    if name.is_empty() || !is_plain {
                        return Err(TemplateError::InvalidName { name: name.to_owned() });
                    }
                    rest = after;

                    let at = names.iter().position(|known| known == name).unwrap_or(names.len());
                    if at == names.len() {
                        names.push(name.to_owned());
                    } else if !repeated.contains(&at) {
                        repeated.push(at);
                    }
                    Token::Name(at)
                }
                letter => Token::Literal(letter),
            });
        }
        Ok(Self { tokens, names, repeated })
    }

    /// The names in braces, in order, each once.
    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    /// The placeholders' values in `text`, in order; `None` if it does not match. Earlier placeholders take the
    /// shortest match.
    pub(crate) fn fit<'a>(&self, text: &'a str) -> Option<Vec<&'a str>> {
        let found = vec![None; self.names.len()];
        let mut search = Search { repeated: &self.repeated, found, failed: BTreeMap::new(), steps: 0 };
        search.fit(&self.tokens, text).then(|| search.found.into_iter().flatten().collect())
    }

    /// All values of the placeholders from which [`Template::fill`] makes `text`: `{floor}-{room}` makes `1-a-b` in two
    /// ways. `None` if that takes too long to find out.
    pub(crate) fn all_fits<'a>(&self, text: &'a str) -> Option<Vec<Vec<&'a str>>> {
        let mut fits = Vec::new();
        let mut open = vec![(&self.tokens[..], text, Vec::new())];
        for _ in 0..ALL_FITS_STEPS_MAX {
            let Some((tokens, rest, values)) = open.pop() else { return Some(fits) };
            let Some((token, tokens)) = tokens.split_first() else {
                fits.extend(rest.is_empty().then_some(values));
                continue;
            };

            let after = match token {
                Token::Literal(letter) => rest.strip_prefix(*letter),
                Token::AnyChar | Token::Star | Token::DoubleStar => return None,
                // Names are numbered in the order in which they first occur.
                Token::Name(at) if *at < values.len() => rest.strip_prefix(values[*at]),
                Token::Name(_) => {
                    let part = rest.split('/').next().unwrap_or_default();
                    for (value, after) in (1..=part.len()).filter_map(|end| rest.split_at_checked(end)) {
                        open.push((tokens, after, [&values[..], &[value]].concat()));
                    }
                    continue;
                }
            };
            open.extend(after.map(|after| (tokens, after, values)));
        }
        None
    }

    /// The value of one placeholder in `text`; `None` if it does not match, or has no such placeholder.
    pub(crate) fn value_of<'a>(&self, name: &str, text: &'a str) -> Option<&'a str> {
        let at = self.names.iter().position(|known| known == name)?;
        self.fit(text)?.get(at).copied()
    }

    /// The text with `value(name)` in place of each name.
    pub(crate) fn fill(&self, value: impl Fn(&str) -> String) -> String {
        let parts = self.tokens.iter().map(|token| match token {
            Token::Literal(letter) => letter.to_string(),
            Token::AnyChar => "?".to_owned(),
            Token::Star => "*".to_owned(),
            Token::DoubleStar => "**/".to_owned(),
            Token::Name(at) => value(&self.names[*at]),
        });
        parts.collect()
    }
}

/// A backtracking match that does not repeat what has failed.
struct Search<'t, 'a> {
    repeated: &'t [usize],
    found: Vec<Option<&'a str>>,
    /// The length of the longest text on which each wildcard has failed. It also fails on the shorter ones within its reach.
    failed: BTreeMap<Attempt<'a>, usize>,
    steps: usize,
}

/// A wildcard by the number of tokens after it, the length of the text beyond its reach, and the values of repeated names.
type Attempt<'a> = (usize, usize, Vec<Option<&'a str>>);

impl<'a> Search<'_, 'a> {
    fn fit(&mut self, mut tokens: &[Token], text: &'a str) -> bool {
        self.steps += self.repeated.len();
        if self.steps > REPEATED_STEPS_MAX {
            return false;
        }
        while let [Token::DoubleStar, Token::DoubleStar, ..] = tokens {
            tokens = &tokens[1..];
        }
        let Some((token, tokens)) = tokens.split_first() else { return text.is_empty() };
        let rest = match token {
            Token::Literal(letter) => text.strip_prefix(*letter),
            Token::AnyChar => text.strip_prefix(|letter| letter != '/'),
            Token::DoubleStar if tokens.is_empty() => return !text.is_empty(),
            Token::Name(at) if self.found[*at].is_some() => self.found[*at].and_then(|value| text.strip_prefix(value)),
            Token::Star | Token::DoubleStar | Token::Name(_) => return self.fit_wildcard(token, tokens, text),
        };
        rest.is_some_and(|rest| self.fit(tokens, rest))
    }

    /// Tries each length of a wildcard's match, the shortest first.
    fn fit_wildcard(&mut self, wildcard: &Token, tokens: &[Token], text: &'a str) -> bool {
        let takes_parts = *wildcard == Token::DoubleStar;
        let reach = if takes_parts { text.len() } else { text.find('/').unwrap_or(text.len()) };
        let attempt = (tokens.len(), text.len() - reach, self.repeated.iter().map(|at| self.found[*at]).collect());
        if self.failed.get(&attempt).is_some_and(|longest| text.len() <= *longest) {
            return false;
        }

        let name = if let Token::Name(at) = wildcard { Some(*at) } else { None };
        for end in usize::from(name.is_some())..=reach {
            let may_end_here = text.is_char_boundary(end) && (!takes_parts || end == 0 || text[..end].ends_with('/'));
            if !may_end_here {
                continue;
            }
            if let Some(at) = name {
                self.found[at] = Some(&text[..end]);
            }
            if self.fit(tokens, &text[end..]) {
                return true;
            }
        }

        if let Some(at) = name {
            self.found[at] = None;
        }
        // A repeated name gets other values from a shorter text.
        if name.is_none_or(|at| !self.repeated.contains(&at)) {
            self.failed.insert(attempt, text.len());
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fit<'a>(template: &str, text: &'a str) -> Option<Vec<&'a str>> {
        Template::parse(template).unwrap().unwrap().fit(text)
    }

    #[test]
    fn a_name_stands_for_a_part_of_a_path_or_some_characters_of_it() {
        assert_eq!(fit("{room}/**/temp", "lobby/temp"), Some(vec!["lobby"]));
        assert_eq!(fit("{room}/**/temp", "lobby/north/rack/temp"), Some(vec!["lobby"]));
        assert_eq!(fit("{room}/**/temp", "temp"), None);
        assert_eq!(fit("{room}/*", "lobby/temp/2"), None);
        assert_eq!(fit("{room}/**", "lobby/temp/2"), Some(vec!["lobby"]));
        assert_eq!(fit("**/{room}-temp?", "a/b/lobby-temp1"), Some(vec!["lobby"]));
        assert_eq!(fit("{floor}/{room}/temp", "2/lobby/temp"), Some(vec!["2", "lobby"]));
        assert_eq!(fit("{floor}-{room}", "2-lobby-west"), Some(vec!["2", "lobby-west"]));
        assert_eq!(fit("{room}/{room}", "a/a"), Some(vec!["a"]));
        assert_eq!(fit("{room}/{room}", "a/b"), None);
        assert_eq!(fit("Zimmer {room}", "Zimmer Küche"), Some(vec!["Küche"]));
    }

    #[test]
    fn an_invalid_template_gives_the_reason() {
        assert_eq!(Template::parse("lobby/*"), None);
        let why = |text: &str| Template::parse(text).unwrap().unwrap_err().to_string();
        assert!(why("{room/temp").contains("without }") && why("room}/temp").contains("without {"));
        assert!(why("{}/temp").contains("is not a valid name") && why("{a b}").contains("is not a valid name"));
        assert!(why("{room}/[ab]").contains("[brackets]") && why("{room}/a**").contains("stand alone"));
    }

    #[test]
    fn names_are_filled_in() {
        let name = Template::parse("climate of {room}, floor {floor}").unwrap().unwrap();
        assert_eq!(name.names(), ["room", "floor"]);
        assert_eq!(name.fill(|name| name.to_uppercase()), "climate of ROOM, floor FLOOR");
    }

    #[test]
    fn templates_with_many_wildcards_are_accepted_and_decided() {
        let names: String = (0..20).map(|number| format!("{{n{number}}}")).collect();
        let (part, path) = ("a".repeat(190), "a/".repeat(95));
        assert_eq!(fit(&format!("{names}b"), &part), None);
        assert_eq!(fit(&format!("{names}b"), &format!("{part}b")).unwrap()[19].len(), 171);
        assert_eq!(fit(&format!("{names}{names}b"), &part), None);
        assert_eq!(fit(&format!("{}{{room}}b", "**/*/".repeat(20)), &path), None);
        assert_eq!(fit(&format!("{}{{room}}", "**/".repeat(100_000)), "a/b"), Some(vec!["b"]));
    }

    #[test]
    fn a_failure_with_one_value_of_a_repeated_name_does_not_rule_out_another() {
        assert_eq!(fit("*{room}*/*{room}-t", "big-lobby-1/the_lobby-t"), Some(vec!["lobby"]));
    }
}
