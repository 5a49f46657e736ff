//! Errors of CSV files and workbooks.

use crate::lines::LINE_BYTES_MAX;
use crate::text::Encoding;

/// Why a table cannot be read. The message follows the name of the file.
#[derive(Debug, thiserror::Error)]
pub enum TableError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("it is not a regular file, which can be read more than once: save the table as a file")]
    NotRegularFile,
    #[error("it is {what}")]
    UnsupportedFormat { what: &'static str },
    #[error("line {line}: {error}")]
    Csv { line: u64, error: csv::Error },
    #[error("line {line}: the row does not end within 1 MiB: if a quote is not closed, close or remove it")]
    EndlessRow { line: u64 },
    #[error("line {line}: {why}")]
    InvalidHeader { line: u64, why: InvalidText },
    #[error("{missing}; the first is {first:?}")]
    NoHeader { missing: String, first: String },
    #[error("it is no .xlsx file and has no sheets: leave out --sheet")]
    NotWorkbook,
    #[error("it is a zip file that cannot be read as .xlsx ({0}): unpack it, or save the table as CSV")]
    Xlsx(calamine::XlsxError),
    #[error("it has more than {max_mib} MiB: save the table as CSV")]
    TooLarge { max_mib: u64 },
    #[error("it unpacks to more than {max_mib} MiB: save the table as CSV")]
    UnpacksTooLarge { max_mib: u64 },
    #[error("it has no sheet {sheet:?}, only {sheets:?}")]
    UnknownSheet { sheet: String, sheets: Vec<String> },
    #[error("{missing}")]
    NoSheetWithHeader { missing: String },
    #[error("the sheets {names:?} all have tables: say which to read with --sheet NAME")]
    SeveralSheets { names: Vec<String> },
    #[error("row {row} has cells out of order: save the table again")]
    CellsOutOfOrder { row: u64 },
    #[error("row {row} has more than {LINE_BYTES_MAX} bytes")]
    RowTooLong { row: u64 },
}

/// Why a line is no text. Its message names the option of `import`.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("{}", self.explain(|label| format!("pass --encoding {label}")))]
pub enum InvalidText {
    /// It is not UTF-8, and nothing has named another encoding.
    NotUtf8,
    /// It is not UTF-8, although the header has UTF-8 outside ASCII. Any other encoding would garble that.
    UnlikeHeader,
    /// It has zero bytes between its letters, as UTF-16 has.
    ZeroBytes,
    /// It is not valid in the encoding that the user has named.
    NotAsNamed(Encoding),
    /// It is not valid in the encoding that the file's byte order mark names.
    NotAsMarked(Encoding),
}

impl InvalidText {
    /// The message for a table that a source reads.
    pub fn for_source(self) -> String {
        self.explain(|label| format!("set encoding = {label:?}"))
    }

    /// `choose` says how the user names an encoding.
    fn explain(self, choose: fn(&str) -> String) -> String {
        match self {
            Self::NotUtf8 => format!(
                "it is not UTF-8: save the table as UTF-8, or {} for what Excel and many loggers write",
                choose("windows-1252")
            ),
            Self::UnlikeHeader => {
                "it is not valid UTF-8, in which the table's header is written: correct it".to_owned()
            }
            Self::ZeroBytes => format!("it has zero bytes: save the table as UTF-8, or {}", choose("utf-16le")),
            Self::NotAsNamed(encoding) => format!("it is not valid {encoding}: correct it, or name another encoding"),
            Self::NotAsMarked(encoding) => {
                format!("it is not valid {encoding}, which the file's byte order mark names: correct it")
            }
        }
    }
}

/// A number whose decimal comma may have been taken for a field separator.
#[derive(Debug, thiserror::Error)]
#[error("value {whole} may be {whole}.{decimals}: write decimals with a point, or quote the value")]
pub(crate) struct SplitDecimals {
    pub whole: String,
    pub decimals: String,
}
