//! The page of `--report`: one HTML file that contains its charts and loads nothing. It escapes all text.

use std::fmt::Write as _;
use std::path::Path;

use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output::{Column, print_note};

const STYLE: &str = include_str!("page.css");

/// A page that is written from top to bottom.
pub(crate) struct Page(String);

/// A drawing of [`super::svg`], with the text above and below it.
pub(crate) struct Chart {
    title: String,
    svg: String,
    note: String,
}

impl Chart {
    pub(crate) fn new(title: impl Into<String>, svg: String, note: &str) -> Self {
        Self { title: title.into(), svg, note: note.to_owned() }
    }
}

impl Page {
    /// Begins the page of this command, such as `load`.
    pub(crate) fn new(command: &str, heading: &str) -> Self {
        Self(format!(
            "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
             content=\"width=device-width, initial-scale=1\"><title>sensorctl {command}</title>\
             <style>{STYLE}</style></head><body><main><h1>{}</h1>",
            escape(heading)
        ))
    }

    pub(crate) fn heading(&mut self, text: &str) {
        let _ = write!(self.0, "<h2>{}</h2>", escape(text));
    }

    pub(crate) fn paragraph(&mut self, text: &str) {
        let _ = write!(self.0, "<p class=\"sub\">{}</p>", escape(text));
    }

    pub(crate) fn warning(&mut self, text: &str) {
        let _ = write!(self.0, "<p class=\"bad\">{}</p>", escape(text));
    }

    /// The most important figures, each with what it means.
    pub(crate) fn tiles(&mut self, tiles: impl IntoIterator<Item = (String, String)>) {
        self.0.push_str("<div class=\"tiles\">");
        for (figure, what) in tiles {
            let _ =
                write!(self.0, "<div class=\"tile\"><b>{}</b><span>{}</span></div>", escape(&figure), escape(&what));
        }
        self.0.push_str("</div>");
    }

    pub(crate) fn charts(&mut self, charts: &[Chart]) {
        self.0.push_str("<div class=\"charts\">");
        for Chart { title, svg, note } in charts {
            let _ = write!(
                self.0,
                "<figure><figcaption>{}</figcaption>{svg}<p>{}</p></figure>",
                escape(title),
                escape(note)
            );
        }
        self.0.push_str("</div>");
    }

    pub(crate) fn table<T>(&mut self, columns: &[Column<T>], rows: &[T]) {
        self.compared_table(columns, rows.iter().map(|row| (row, None)));
    }

    /// A table whose rows may come with an earlier result. Cells that differ from it show both.
    pub(crate) fn compared_table<'a, T: 'a>(
        &mut self,
        columns: &[Column<T>],
        rows: impl Iterator<Item = (&'a T, Option<&'a T>)>,
    ) {
        self.0.push_str("<div class=\"scroll\"><table><thead><tr>");
        for column in columns {
            let _ = write!(self.0, "<th>{}</th>", escape(column.name()));
        }
        self.0.push_str("</tr></thead><tbody>");

        for (row, earlier) in rows {
            self.0.push_str("<tr>");
            for column in columns {
                let text = column.text(row);
                let before = earlier.map(|earlier| column.text(earlier)).filter(|before| *before != text);
                let before = before.map(|before| format!("<small>was {}</small>", escape(&before)));
                let _ = write!(self.0, "<td>{}{}</td>", escape(&text), before.unwrap_or_default());
            }
            self.0.push_str("</tr>");
        }
        self.0.push_str("</tbody></table></div>");
    }

    /// Ends the page with the command line that has made it, and these paragraphs.
    pub(crate) fn finish(self, notes: &[String]) -> String {
        let notes: String = notes.iter().map(|note| format!("<p>{}</p>", escape(note))).collect();
        let arguments = std::env::args_os().skip(1).map(|argument| argument.to_string_lossy().into_owned());
        let command = escape(&command_line(arguments));
        format!("{}<footer><p>Made by <code>{command}</code></p>{notes}</footer></main></body></html>\n", self.0)
    }
}

/// Writes a page, and says where. A failure is also noted at once, since a missed threshold decides the exit code.
pub(crate) fn save(path: &Path, page: &str) -> Result<(), CliError> {
    if let Err(error) = std::fs::write(path, page) {
        print_note("report: not written");
        return Err(CliError::because(format!("cannot write {}", path.display()), &error));
    }
    print_note(&format!("report: {}", path.display()));
    Ok(())
}

/// These arguments as one would type them into a shell.
fn command_line(arguments: impl Iterator<Item = String>) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.,/:=%@+".contains(c);
    let mut line = "sensorctl".to_owned();
    for argument in arguments {
        if !argument.is_empty() && argument.chars().all(is_plain) {
            let _ = write!(line, " {argument}");
        } else {
            let _ = write!(line, " '{}'", argument.replace('\'', r"'\''"));
        }
    }
    line
}

/// Text with the special characters of HTML replaced.
pub(crate) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_can_be_pasted_into_a_shell() {
        let arguments = ["--nodes", "10,100", "p99<5ms", "l'été $HOME.html", "größe", ""].map(str::to_owned);
        assert_eq!(
            command_line(arguments.into_iter()),
            r"sensorctl --nodes 10,100 'p99<5ms' 'l'\''été $HOME.html' größe ''"
        );
    }
}
