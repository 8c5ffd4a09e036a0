//! Splits CSV into cells: <https://www.rfc-editor.org/rfc/rfc4180>. Unlike the usual parsers, it refuses a quote that
//! is not closed, which would make the rest of the file one endpoint's secret.

const QUOTE: &str =
    "has a quote that is not closed at the end of its cell: inside quotes, write a quote as \"\"";

/// Takes the first record from `text`, whose lines end in `\n`. An error continues a sentence about that line.
pub(super) fn record(text: &mut &str, separator: char) -> Result<Vec<String>, &'static str> {
    let mut cells = Vec::new();
    loop {
        let start = text.trim_start_matches(' ');
        // Exports write ="007" so that a spreadsheet keeps the zeros.
        let (quoted, rest) = match start
            .strip_prefix('"')
            .or_else(|| start.strip_prefix("=\""))
        {
            Some(inside) => in_quotes(inside)
                .map(|(cell, rest)| (Some(cell), rest))
                .ok_or(QUOTE)?,
            None => (None, start),
        };
        let (plain, rest) = rest.split_at(rest.find([separator, '\n']).unwrap_or(rest.len()));
        if quoted.is_some() && !plain.trim().is_empty() {
            return Err(QUOTE);
        }
        let cell = quoted.as_deref().unwrap_or(plain).trim();
        cells.push(
            cell.strip_prefix("=\"")
                .and_then(|it| it.strip_suffix('"'))
                .unwrap_or(cell)
                .to_owned(),
        );
        *text = rest.strip_prefix([separator, '\n']).unwrap_or(rest);
        if !rest.starts_with(separator) {
            return Ok(cells);
        }
    }
}

/// The text up to the closing quote, and what follows that.
fn in_quotes(mut text: &str) -> Option<(String, &str)> {
    let mut cell = String::new();
    loop {
        let (part, rest) = text.split_once('"')?;
        cell += part;
        let Some(rest) = rest.strip_prefix('"') else {
            return Some((cell, rest));
        };
        cell.push('"');
        text = rest;
    }
}
