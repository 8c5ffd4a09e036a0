//! Writes a command's answer: lines and tables for people, or one JSON value for programs.

use std::io::{self, IsTerminal, Write};

use serde::Serialize;
use serde_json::json;

use crate::exit::Exit;
use crate::table::Table;

/// Writes to standard output. Errors from printing text or JSON are ignored, so that the command does not fail if it is
/// piped into a program that stops reading early, such as `head`.
#[derive(Debug, Clone, Copy)]
pub struct Screen {
    pub json: bool,
    width: Option<usize>,
}

impl Screen {
    /// Creates the output writer. `columns` is the terminal's width, from the variable `COLUMNS`. Tables are truncated
    /// to that width only if standard output is a terminal.
    pub fn new(json: bool, columns: Option<&str>) -> Self {
        let told = columns.and_then(|columns| columns.parse().ok());
        let width = io::stdout().is_terminal().then_some(told).flatten();
        Self { json, width }
    }

    /// Prints a line for people. With `--json` it prints nothing.
    pub fn line(&self, line: impl AsRef<str>) {
        if !self.json {
            let _ = writeln!(io::stdout(), "{}", line.as_ref());
        }
    }

    /// Prints each of these lines, as [`Self::line`] does.
    pub(crate) fn lines(&self, lines: &[String]) {
        lines.iter().for_each(|line| self.line(line));
    }

    /// Prints a table for people. With `--json` it prints nothing.
    pub fn table(&self, table: &Table) {
        self.lines(&table.lines(self.width));
    }

    /// Prints a table, or the line `otherwise` if the table has no rows.
    pub(crate) fn table_or(&self, table: &Table, otherwise: &str) {
        if table.is_empty() {
            self.line(otherwise)
        } else {
            self.table(table)
        }
    }

    /// Prints the command's result as JSON if `--json` was given. Called at most once per command.
    pub fn value(&self, value: &impl Serialize) {
        if self.json {
            let _ = writeln!(io::stdout(), "{:#}", json!(value));
        }
    }

    /// Like [`Self::value`], as the end of a command that has succeeded.
    pub(crate) fn done(&self, value: &impl Serialize) -> Exit {
        self.value(value);
        Exit::Done
    }

    /// Prints one record of a stream as a line of JSON. Prints nothing without `--json`.
    pub fn record(&self, value: &impl Serialize) {
        if self.json {
            let _ = writeln!(io::stdout(), "{}", json!(value));
        }
    }

    /// Writes bytes unchanged, with and without `--json`. A reader that stops early is not an error.
    pub fn bytes(&self, bytes: &[u8]) -> io::Result<()> {
        let mut out = io::stdout().lock();
        match out.write_all(bytes).and_then(|()| out.flush()) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written,
        }
    }
}
