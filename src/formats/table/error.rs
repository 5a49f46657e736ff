//! Errors of CSV files and workbooks.

use crate::lines::LINE_BYTES_MAX;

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

/// A number whose decimal comma may have been taken for a field separator.
#[derive(Debug, thiserror::Error)]
#[error("value {whole} may be {whole}.{decimals}: write decimals with a point, or quote the value")]
pub(crate) struct SplitDecimals {
    pub whole: String,
    pub decimals: String,
}
