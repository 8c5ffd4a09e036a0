//! Formats text output as aligned columns. Scripts should use `--json` instead.

use hookgate_base::misleads;

/// A text table. Column widths are computed after all rows have been added.
#[derive(Debug)]
pub struct Table {
    head: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

const GAP: &str = "  ";

impl Table {
    pub fn new<const N: usize>(head: [&'static str; N]) -> Self {
        Self {
            head: head.into(),
            rows: Vec::new(),
        }
    }

    /// Adds a row. An empty cell is shown as `-`, so that people and `awk` can count the columns.
    pub fn row<const N: usize>(&mut self, cells: [String; N]) {
        debug_assert_eq!(N, self.head.len(), "a row has a cell for each column");
        self.rows.push(cells.into_iter().map(shown).collect());
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Renders the aligned lines. If a line exceeds `width`, only its last column is truncated, because users copy ids
    /// and states from the other columns.
    pub fn lines(&self, width: Option<usize>) -> Vec<String> {
        let head: Vec<String> = self.head.iter().map(|name| (*name).to_owned()).collect();
        let all = || std::iter::once(&head).chain(&self.rows);
        let widths: Vec<usize> = (0..head.len())
            .map(|column| all().map(|row| columns(&row[column])).max().unwrap_or(0))
            .collect();
        all().map(|row| line(row, &widths, width)).collect()
    }
}

/// Builds a [`Table`] that has a row for each item, one column at a time.
pub(crate) struct Columns<'a, T> {
    items: Vec<&'a T>,
    table: Table,
}

impl<'a, T> Columns<'a, T> {
    pub(crate) fn new(items: impl IntoIterator<Item = &'a T>) -> Self {
        let items = Vec::from_iter(items);
        Self {
            table: Table {
                head: Vec::new(),
                rows: vec![Vec::new(); items.len()],
            },
            items,
        }
    }

    pub(crate) fn column(mut self, name: &'static str, cell: impl Fn(&T) -> String) -> Self {
        self.table.head.push(name);
        for (row, item) in self.table.rows.iter_mut().zip(&self.items) {
            row.push(shown(cell(item)));
        }
        self
    }

    pub(crate) fn column_if(
        self,
        is_shown: bool,
        name: &'static str,
        cell: impl Fn(&T) -> String,
    ) -> Self {
        if is_shown {
            self.column(name, cell)
        } else {
            self
        }
    }

    pub(crate) fn table(self) -> Table {
        self.table
    }
}

fn shown(cell: String) -> String {
    if cell.is_empty() {
        "-".to_owned()
    } else {
        sanitize(&cell)
    }
}

/// Replaces characters that could move a terminal's cursor or reverse the text direction. Event types, ids and errors
/// are untrusted input, and may contain such characters.
pub fn sanitize(text: &str) -> String {
    text.chars()
        .map(|c| if misleads(c) { ' ' } else { c })
        .collect()
}

fn columns(text: &str) -> usize {
    text.chars().count()
}

fn line(row: &[String], widths: &[usize], width: Option<usize>) -> String {
    let mut line = String::new();
    for (cell, width) in row.iter().zip(widths) {
        line.push_str(cell);
        line.extend(std::iter::repeat_n(' ', width - columns(cell)));
        line.push_str(GAP);
    }
    let line = line.trim_end();
    let fixed: usize = widths
        .iter()
        .rev()
        .skip(1)
        .map(|width| width + GAP.len())
        .sum();
    match width {
        Some(width) if columns(line) > width && width > fixed + 8 => {
            line.chars().take(width - 1).chain(['…']).collect()
        }
        _ => line.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new(["SOURCE", "STATE", "ERROR"]);
        table.row([
            "stripe".into(),
            "dead".into(),
            "connection refused by the destination".into(),
        ]);
        table.row(["standard-webhooks".into(), "done".into(), String::new()]);
        table
    }

    #[test]
    fn columns_are_aligned_and_lines_do_not_end_in_spaces() {
        assert_eq!(
            table().lines(None),
            [
                "SOURCE             STATE  ERROR",
                "stripe             dead   connection refused by the destination",
                "standard-webhooks  done   -",
            ]
        );
    }

    #[test]
    fn a_narrow_terminal_cuts_the_last_column_only() {
        let lines = table().lines(Some(40));
        assert_eq!(lines[1], "stripe             dead   connection re…");
        assert_eq!(
            table().lines(Some(20)),
            table().lines(None),
            "too narrow for the others: left whole"
        );
    }

    #[test]
    fn control_characters_in_cells_are_replaced_with_spaces() {
        let mut table = Table::new(["EVENT"]);
        table.row(["a\u{1b}[2Jb\nc\u{202e}d".into()]);
        assert_eq!(table.lines(None)[1], "a [2Jb c d");
    }
}
