//! Makes one script of the page's modules, so that a browser asks once for all of them.
//!
//! Each module becomes a function that runs once, so its private names do not collide. Its exports become constants of
//! the script, which makes imports needless: no two modules may export the same name.
//!
//! Modules are processed as plain text: imports and exports must start a line, in the few forms that [`bundle`] knows.
//! Comments must have their own lines, and a template must end on its line. Comments and most white space are stripped.

use std::collections::BTreeSet;

/// A script with everything that the module `first` needs, and itself. `modules` are names, as `dom.js`, with their texts.
///
/// # Panics
/// If a module imports one that is not there, or in another form. The tests read all modules of the page.
pub(crate) fn bundle(modules: &[(&'static str, &'static str)], first: &'static str) -> String {
    let mut script = String::new();
    add(modules, first, &mut BTreeSet::new(), &mut script);
    script
}

fn add(modules: &[(&'static str, &'static str)], name: &'static str, done: &mut BTreeSet<&str>, script: &mut String) {
    if !done.insert(name) {
        return;
    }
    let (_, text) = modules.iter().find(|(other, _)| *other == name).unwrap_or_else(|| panic!("there is no {name}"));

    let mut lines = Vec::new();
    let mut exports = Vec::new();
    let mut in_comment = false;
    for line in text.lines() {
        let code = line.trim_start();
        if in_comment || code.starts_with("/*") {
            in_comment = !code.ends_with("*/");
        } else if let Some(import) = line.strip_prefix("import ") {
            let (names, from) = import.split_once(" from './").expect("an import names its module");
            let from = from.strip_suffix("';").expect("an import is one line");
            add(modules, from, done, script);
            let renamed = names.trim_matches(['{', '}']).split(',').filter_map(|name| name.trim().split_once(" as "));
            lines.extend(renamed.map(|(exported, local)| format!("const {local}={exported};")));
        } else if let Some(export) = line.strip_prefix("export ") {
            exports.extend(exported_name(export));
            lines.push(without_spaces(export));
        } else if !code.starts_with("//") && !code.is_empty() {
            lines.push(without_spaces(code));
        }
    }

    let mut code = lines.join("\n");
    // A closing bracket needs no separator before it, and JavaScript inserts no semicolon at the other line breaks.
    let before_brackets = [(";\n}", "}"), (",\n}", "}"), (",\n]", "]"), ("\n}", "}")];
    let others = [("=>\n", "=>"), (";\n", ";"), ("{\n", "{"), (",\n", ","), ("(\n", "("), ("[\n", "[")];
    for (spread, joined) in before_brackets.into_iter().chain(others) {
        code = code.replace(spread, joined);
    }
    let exports = exports.join(",");
    script.push_str(&format!("const{{{exports}}}=(()=>{{{code}\nreturn{{{exports}}}}})();"));
}

/// The name that a declaration defines, given the rest of its line after `export`.
pub(super) fn exported_name(declaration: &str) -> Option<&str> {
    let mut words = declaration.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.find(|word| !["async", "function", "const", "class"].contains(word))
}

/// A line of code without the spaces beside punctuation. Strings and templates keep theirs. So does all from a slash
/// on, or from the first of several templates, since only a parser finds the end of a regular expression or of nested templates.
fn without_spaces(code: &str) -> String {
    let may_nest = code.matches('`').count() > 2;
    let mut stripped = String::new();
    let mut open_quote = None;
    let mut is_escaped = false;
    for (at, c) in code.char_indices() {
        match (open_quote, c) {
            (None, '`' | '/') if c == '/' || may_nest => return stripped + &code[at..],
            (None, ' ') if stripped.ends_with(is_punctuation) || code[at + 1..].starts_with(is_punctuation) => continue,
            (None, '\'' | '"' | '`') => open_quote = Some(c),
            (Some(quote), _) if c == quote && !is_escaped => open_quote = None,
            _ => {}
        }
        is_escaped = c == '\\' && !is_escaped;
        stripped.push(c);
    }
    stripped
}

fn is_punctuation(c: char) -> bool {
    "=,:;?(){}[]&|<>*!".contains(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_module_is_bundled_once_after_its_imports() {
        let modules = [
            ("page.js", "import { a } from './a.js';\nimport { b as c } from './b.js';\na(c);"),
            ("a.js", "// About a.\nimport { b } from './b.js';\nexport function a() {}"),
            ("b.js", "/**\n * About b.\n */\nexport const b = 1;\n  /** The end. */\n"),
        ];
        let script = bundle(&modules, "page.js");
        let expected = "const{b}=(()=>{const b=1;\nreturn{b}})();\
            const{a}=(()=>{function a(){}\nreturn{a}})();\
            const{}=(()=>{const c=b;a(c);\nreturn{}})();";
        assert_eq!(script, expected);
    }

    #[test]
    fn strings_templates_and_regular_expressions_keep_their_spaces() {
        assert_eq!(without_spaces("const a = f('b, \\', c', d ? 1 - -1 : e);"), "const a=f('b, \\', c',d?1 - -1:e);");
        assert_eq!(without_spaces("f(a, `b = ${g(`c, d`)}`, e);"), "f(a,`b = ${g(`c, d`)}`, e);");
        assert_eq!(without_spaces("f(a, `b = ${c / 2}, `, d);"), "f(a,`b = ${c / 2}, `,d);");
        assert_eq!(without_spaces("f(a, /, '/, b);"), "f(a,/, '/, b);");
    }
}
