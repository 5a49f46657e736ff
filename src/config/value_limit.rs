//! Refuses a TOML text with too many values before it is parsed: the parser takes up to a kilobyte for each.

use toml_parser::Source;
use toml_parser::lexer::TokenKind;

use crate::error::ConfigError;

/// Maximum values, tables and lists of a file.
const VALUES_MAX: usize = 250_000;
/// A table takes the most memory. Valid files have at most one for every two values, but each dot of a key makes one.
const TABLES_MAX: usize = VALUES_MAX / 2;
/// The parser also stores blanks, comments and line ends. So many tokens count as one value.
const TOKENS_PER_VALUE: usize = 8;

/// Fails if a text, which messages call `file`, has too many values.
pub(crate) fn check(text: &str, file: &str) -> Result<(), ConfigError> {
    if !is_exceeded(text) {
        return Ok(());
    }
    let hint = "is this the right file? Similar rules can be combined with `*` or `{room}`";
    Err(ConfigError::new(format!(
        "{file}: it has more than {VALUES_MAX} values or {TABLES_MAX} tables, the most that a file may have; {hint}"
    )))
}

pub(crate) fn is_exceeded(text: &str) -> bool {
    let mut values = 0;
    // Lists count as tables, since they end as headers do.
    let mut tables = 0;
    let mut previous = TokenKind::Newline;
    // A dot in a key makes a table, and one in a number does not.
    let mut dots = 0;
    for (tokens, token) in Source::new(text).lex().enumerate() {
        tables += match token.kind() {
            TokenKind::Equals => dots,
            TokenKind::LeftCurlyBracket => 1,
            TokenKind::RightSquareBracket if previous != TokenKind::RightSquareBracket => 1 + dots,
            _ => 0,
        };
        previous = token.kind();

        match token.kind() {
            TokenKind::Dot => dots += 1,
            TokenKind::Equals | TokenKind::RightSquareBracket => values += 1 + std::mem::take(&mut dots),
            TokenKind::Comma | TokenKind::LeftCurlyBracket => {
                values += 1;
                dots = 0;
            }
            TokenKind::Newline => dots = 0,
            _ => {}
        }
        if values.max(tokens / TOKENS_PER_VALUE) > VALUES_MAX || tables > TABLES_MAX {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{NodeConfig, Overrides, rules};

    #[test]
    fn too_many_values_are_refused_in_any_form() {
        let list = format!("a = [{}]", "1,".repeat(VALUES_MAX));
        assert!(rules::parse(&list, "rules.toml").unwrap_err().to_string().contains("more than 250000 values"));
        assert!(is_exceeded(&"a.b.c.d.e = 1\n".repeat(VALUES_MAX / 4)));
        assert!(is_exceeded(&"a.b.c.d.e = 1\n".repeat(TABLES_MAX / 4 + 1)));
        assert!(is_exceeded(&"\n".repeat(VALUES_MAX * TOKENS_PER_VALUE + 8)));
    }

    #[test]
    fn a_file_full_of_mistakes_gets_a_bounded_list() {
        let many = |line: fn(usize) -> String| String::from_iter((0..300).map(line));
        let node = |text: &str| NodeConfig::parse(text, "f", &Overrides::default()).unwrap_err();
        for error in [
            node(&many(|i| format!("[t{i}]\n"))),
            node(&many(|_| "[[sources]]\nkind = 'none'\n".to_owned())),
            node(&format!("[[sources]]\nkind = 'file'\n{}", many(|i| format!("k{i} = 1\n")))),
            rules::parse(&many(|i| format!("[[alarm]]\nname = 'a{i}'\n")), "f").unwrap_err(),
        ] {
            let text = error.to_string();
            assert!(text.lines().count() == 101 && text.ends_with("only 100 findings are listed"), "{text}");
        }
        assert_eq!(node("[a]\n[b]\n[c]").to_string().lines().count(), 3);
    }

    #[test]
    fn commas_in_texts_do_not_count_and_the_rules_of_500_gateways_fit_twice() {
        let commas = ",".repeat(VALUES_MAX + 1);
        assert!(!is_exceeded(&format!("a = '{commas}' # {commas}")));

        let room = "[[fusion.group]]\nname = 'a'\nchannels = ['a/*/temp']\n\n[[alarm]]\nname = 'a'\ngroup = 'a'\nabove = 8.0\n\n";
        let record = "[[fusion.sensor]]\nsensors = 'gw-1:a/b/temp'\noffset = 0.1\ngain = 1.01\nscatter = 0.1\n\
            shared_sigma = 0.2\nrange = [2.0, 8.0]\ndate = '2026-01-31'\norigin = 'ice bath'\n\n";
        let gateway = room.repeat(5) + &record.repeat(10);
        assert!(!is_exceeded(&gateway.repeat(2 * 500)));
        assert!(!is_exceeded(&"[[fusion.sensor]]\nsensors='a'\n".repeat(VALUES_MAX / 4)));
    }
}
