//! Makes one script of the page's modules, so that a browser asks once for all of them.
//!
//! Each module becomes a function that runs once and returns its exports, so names do not collide. Modules are
//! processed as plain text: imports and exports must start a line, in the few forms that [`bundle`] knows. Comments
//! must have their own lines; they and indentation are stripped.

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
            lines.push(format!("const {} = {};", names.replace(" as ", ": "), variable(from)));
        } else if let Some(export) = line.strip_prefix("export ") {
            let words = export.split(|c: char| !c.is_alphanumeric() && c != '_');
            exports.extend(words.into_iter().find(|word| !["async", "function", "const", "class"].contains(word)));
            lines.push(export.to_owned());
        } else if !code.starts_with("//") && !code.is_empty() {
            lines.push(code.to_owned());
        }
    }
    let variable = variable(name);
    let lines = lines.join("\n");
    let exports = exports.join(", ");
    script.push_str(&format!("const {variable} = (() => {{\n{lines}\nreturn {{ {exports} }};\n}})();\n"));
}

/// What a module is called in the script.
fn variable(module: &str) -> String {
    format!("${}", module.trim_end_matches(".js"))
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
        let expected = "const $b = (() => {\nconst b = 1;\nreturn { b };\n})();\n\
            const $a = (() => {\nconst { b } = $b;\nfunction a() {}\nreturn { a };\n})();\n\
            const $page = (() => {\nconst { a } = $a;\nconst { b: c } = $b;\na(c);\nreturn {  };\n})();\n";
        assert_eq!(script, expected);
    }
}
