//! Makes one script of the page's modules, so that a browser asks once for all of them.
//!
//! Each module becomes a function that runs once, so its private names do not collide. Its exports become constants of
//! the script, which makes imports needless: no two modules may export the same name.
//!
//! Modules are processed as plain text: imports and exports must start a line, in the few forms that [`bundle`] knows.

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
    for line in text.lines() {
        if let Some(import) = line.strip_prefix("import ") {
            let (names, from) = import.split_once(" from './").expect("an import names its module");
            let from = from.strip_suffix("';").expect("an import is one line");
            add(modules, from, done, script);
            let renamed = names.trim_matches(['{', '}']).split(',').filter_map(|name| name.trim().split_once(" as "));
            lines.extend(renamed.map(|(exported, local)| format!("const {local} = {exported};")));
        } else if let Some(export) = line.strip_prefix("export ") {
            exports.extend(exported_name(export));
            lines.push(export.to_owned());
        } else {
            lines.push(line.to_owned());
        }
    }

    let (code, exports) = (lines.join("\n"), exports.join(", "));
    script.push_str(&format!("const {{{exports}}} = (() => {{\n{code}\nreturn {{{exports}}};\n}})();\n"));
}

/// The name that a declaration defines, given the rest of its line after `export`.
pub(super) fn exported_name(declaration: &str) -> Option<&str> {
    let mut words = declaration.split(|c: char| !c.is_alphanumeric() && c != '_');
    words.find(|word| !["async", "function", "const", "class"].contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_module_is_bundled_once_after_its_imports() {
        let modules = [
            ("page.js", "import { a } from './a.js';\nimport { b as c } from './b.js';\na(c);"),
            ("a.js", "// About a.\nimport { b } from './b.js';\nexport function a() {}"),
            ("b.js", "export const b = 1; // The end."),
        ];
        let script = bundle(&modules, "page.js");
        let expected = "const {b} = (() => {\nconst b = 1; // The end.\nreturn {b};\n})();\n\
            const {a} = (() => {\n// About a.\nfunction a() {}\nreturn {a};\n})();\n\
            const {} = (() => {\nconst c = b;\na(c);\nreturn {};\n})();\n";
        assert_eq!(script, expected);
    }
}
