//! A link as a picture (QR code) that phones read from the screen.

use std::io::Write as _;

use qrcodegen::{QrCode, QrCodeEcc};

/// Width of the quiet zone around the code, which scanners require.
const MARGIN: i32 = 4;

/// Prints the text as a QR code, unless it is too long for one.
pub(super) fn show(text: &str) {
    let Ok(code) = QrCode::encode_text(text, QrCodeEcc::Low) else { return };
    let mut err = anstream::stderr().lock();
    for line in lines(&code) {
        // Light on dark, whatever the terminal's own colours are.
        let _ = writeln!(err, "\x1b[97;40m{line}\x1b[0m");
    }
}

/// Each text line shows two rows of the code, since characters are twice as high as wide.
fn lines(code: &QrCode) -> impl Iterator<Item = String> {
    let all = -MARGIN..code.size() + MARGIN;
    all.clone().step_by(2).map(move |y| {
        let blocks = all.clone().map(|x| match (code.get_module(x, y), code.get_module(x, y + 1)) {
            (false, false) => '█',
            (false, true) => '▀',
            (true, false) => '▄',
            (true, true) => ' ',
        });
        blocks.collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_qr_code_has_finder_patterns_and_a_light_margin() {
        let code = QrCode::encode_text("https://gw-1:7501/login#abc", QrCodeEcc::Low).unwrap();
        let lines: Vec<String> = lines(&code).collect();
        let width = (code.size() + 2 * MARGIN) as usize;
        assert!(lines.iter().all(|line| line.chars().count() == width));
        assert_eq!(lines[0], "█".repeat(width));
        // The top two rows of the finder pattern: seven dark modules, and a dark one below each end.
        assert!(lines[2].starts_with("████ ▄▄▄▄▄ █"), "{}", lines[2]);
    }
}
