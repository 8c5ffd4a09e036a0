//! Reads the endpoints of CSV as spreadsheets save it. A tenant never changes, and a wrong secret refuses every
//! webhook, so a value that a spreadsheet has damaged is refused.

use hookgate_admin::endpoints::api::EndpointRequest;
use hookgate_config::is_near;
use serde_json::{Map, Value};

use super::csv::record;
use super::file::{Listing, MEMBERS, request};

const SEPARATORS: [char; 4] = [',', ';', '\t', '|'];
/// How many lines may stand above the header, such as a title.
const MAX_LINES_ABOVE_HEADER: usize = 20;
/// The digits of a number that a spreadsheet keeps. It replaces the others with zeros.
const KEPT_DIGITS: usize = 15;
/// What exports write for a missing value. As a secret, anyone could guess it.
const NO_VALUE: [&str; 7] = ["null", "\\n", "none", "nan", "n/a", "undefined", "-"];
/// These may be a tenant, but as a secret they stand for a missing or a hidden one.
const NO_SECRET: [&str; 10] = [
    "na", "nil", "0", "true", "false", "empty", "blank", "redacted", "hidden", "filtered",
];
/// Words that suggest a column is meant as `secret` or `tenant`.
const SYNONYMS: [(&str, &[&str]); 2] = [
    (
        "secret",
        &["key", "token", "password", "signing", "signature", "hmac"],
    ),
    (
        "tenant",
        &["customer", "account", "organization", "organisation"],
    ),
];
const AS_TEXT: &str =
    "load the original data again with that column formatted as text, or import JSON";

pub(super) fn read(text: &str) -> Result<Listing, String> {
    let (header, separator, titles) = header(text).ok_or(
        "the file is neither JSON nor CSV with a column `name`: begin it with a header such as name,tenant,secret",
    )?;
    let columns = columns(&titles)?;
    let is_title =
        |line: &str| line.contains(char::is_alphanumeric) && declared_separator(line).is_none();
    let has_title = text.lines().take(header - 1).any(is_title);
    let notes =
        has_title.then(|| format!("the lines above the header in line {header} are skipped"));

    let mut rest = text
        .splitn(header + 1, '\n')
        .nth(header)
        .unwrap_or_default();
    let mut records = Vec::new();
    let mut line = header + 1;
    while !rest.is_empty() {
        let before = rest;
        let cells = record(&mut rest, separator).map_err(|why| format!("line {line} {why}"))?;
        if cells != titles && cells.iter().any(|cell| !cell.is_empty()) {
            records.push((line, cells));
        }
        line += before[..before.len() - rest.len()].matches('\n').count();
    }
    let mut notes: Vec<String> = notes.into_iter().collect();
    for (index, column) in columns.iter().enumerate() {
        if is_ignored(column) {
            let title = titles[index].escape_debug();
            notes.push(format!(
                "the column `{title}` is ignored; to import it, rename it to `metadata.KEY`"
            ));
            continue;
        }
        let ids: Vec<&str> = records
            .iter()
            .filter_map(|(_, cells)| Some(id_in(column, cells.get(index)?)))
            .collect();
        notes.extend(rounding_warning(column, &ids)?);
    }
    let rows = records
        .into_iter()
        .map(|(line, cells)| (line, endpoint(&columns, cells)))
        .collect();
    let has_keys = |prefix: &str| columns.iter().any(|column| column.starts_with(prefix));
    // Stored options are never shown, so they can't be merged.
    if has_keys("repair.") {
        notes.push(
            "a line that fills a `repair.KEY` cell replaces all repair options of its endpoint"
                .into(),
        );
    }
    Ok(Listing {
        unit: "Line",
        rows,
        notes,
        merges_metadata: has_keys("metadata."),
    })
}

/// Excel takes the separator from a first line such as `sep=;`.
fn declared_separator(line: &str) -> Option<char> {
    line.trim_start_matches('"')
        .to_ascii_lowercase()
        .strip_prefix("sep=")?
        .chars()
        .next()
}

/// The number of the first line with a cell `name`, the separator that reveals it, and the line's cells.
fn header(text: &str) -> Option<(usize, char, Vec<String>)> {
    let declared = declared_separator(text.lines().next()?);
    (1..=MAX_LINES_ABOVE_HEADER + 1)
        .zip(text.lines())
        .find_map(|(number, line)| {
            declared
                .into_iter()
                .chain(SEPARATORS)
                .find_map(|separator| {
                    let mut rest = line;
                    let cells = record(&mut rest, separator).ok()?;
                    cells
                        .iter()
                        .any(|cell| cell.eq_ignore_ascii_case("name"))
                        .then_some((number, separator, cells))
                })
        })
}

/// Each column as `MEMBER` or `MEMBER.KEY`. An unknown column is an error only if it may be a misnamed one.
fn columns(titles: &[String]) -> Result<Vec<String>, String> {
    let (mut columns, mut unknown) = (Vec::<String>::new(), Vec::new());
    for title in titles {
        let (member, key) = title.split_at(title.find('.').unwrap_or(title.len()));
        let member = member.to_ascii_lowercase();
        let column = format!("{member}{key}");
        let overlaps = |other: &String| {
            *other == column || *other == member || other.starts_with(&format!("{column}."))
        };
        if is_known(&column) && columns.iter().any(overlaps) {
            return Err(format!("two columns set `{column}`: remove one"));
        } else if is_ignored(&column) && may_be_misnamed(&member, titles) {
            unknown.push(format!("`{title}`"));
        }
        columns.push(column);
    }
    if unknown.is_empty() {
        return Ok(columns);
    }
    Err(format!(
        "the header has {}: name each column one of {}, or metadata.KEY for what handlers should get; remove the others",
        unknown.join(", "),
        MEMBERS.join(", ")
    ))
}

fn is_known(column: &str) -> bool {
    column
        .split_once('.')
        .map_or(MEMBERS.contains(&column), |(field, _)| is_object(field))
}

fn is_ignored(column: &str) -> bool {
    !column.is_empty() && !is_known(column)
}

/// Whether an unknown column resembles one that the header lacks. Ignoring it could create endpoints without their
/// secrets, or with the wrong tenants.
fn may_be_misnamed(column: &str, titles: &[String]) -> bool {
    let mut missing = MEMBERS
        .into_iter()
        .filter(|field| !titles.iter().any(|title| title.eq_ignore_ascii_case(field)));
    missing.any(|field| {
        let mut synonyms = SYNONYMS
            .into_iter()
            .filter(|(of, _)| *of == field)
            .flat_map(|(_, words)| words);
        column.contains(field)
            || is_near(column, &[field])
            || synonyms.any(|word| column.contains(word))
    })
}

fn is_object(member: &str) -> bool {
    matches!(member, "metadata" | "repair")
}

/// An empty cell counts as left out.
fn endpoint(columns: &[String], cells: Vec<String>) -> Result<EndpointRequest, String> {
    // The missing cell may be any, and a secret must not move into another column.
    if columns
        .iter()
        .skip(cells.len())
        .any(|column| !column.is_empty())
    {
        return Err(
            "it has fewer cells than the header: keep the separators of empty cells".into(),
        );
    }

    let mut members = Map::new();
    for (index, cell) in cells
        .into_iter()
        .enumerate()
        .filter(|(_, cell)| !cell.is_empty())
    {
        let column = columns.get(index).filter(|column| !column.is_empty());
        let column = column
            .ok_or("it has a cell without a header: name the column, or put a value with a separator in quotes")?;
        if is_ignored(column) {
            continue;
        }
        if is_placeholder(column, &cell) {
            return Err(format!(
                "`{column}` has a mask or a word for a missing value, such as NULL: fill the cell, or empty it"
            ));
        }
        if let Some(damage) = damage(column, id_in(column, &cell)) {
            return Err(format!("`{column}` has {damage}: {AS_TEXT}"));
        }
        if let Some((member, key)) = column.split_once('.') {
            members.entry(member).or_insert(Value::Null)[key] = cell.into();
        } else {
            let object = serde_json::from_str::<Value>(&cell)
                .ok()
                .filter(|_| is_object(column));
            members.insert(column.clone(), object.unwrap_or(Value::String(cell)));
        }
    }

    request(members)
}

/// A name is often made by a formula, of the template and a column of numbers.
fn id_in<'c>(column: &str, cell: &'c str) -> &'c str {
    cell.split_once('.')
        .filter(|_| column == "name")
        .map_or(cell, |(_, id)| id)
}

fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

fn damage(column: &str, cell: &str) -> Option<&'static str> {
    let is_power = |(base, power): (&str, &str)| {
        let is_marked = power.starts_with('+') || base.contains(['.', ',']);
        is_marked
            && base.splitn(2, ['.', ',']).all(is_digits)
            && is_digits(power.trim_start_matches('+'))
    };
    let is_id = is_id(column);
    if cell.split_once(['E', 'e']).is_some_and(is_power) {
        Some("a number of the form 1.2E+15, which has lost digits")
    } else if is_formula_error(cell, is_id || is_secret(column)) {
        Some("the error of a formula, such as #NAME?")
    } else if is_id
        && [".0", ".00"]
            .iter()
            .filter_map(|end| cell.strip_suffix(end))
            .any(is_digits)
    {
        Some("a whole number that was given decimals, as in 42.0")
    } else if is_id && has_thousands(cell) {
        Some("a number that was given separators, as in 20.433")
    } else {
        None
    }
}

fn is_id(column: &str) -> bool {
    matches!(column, "name" | "tenant" | "secret")
}

fn is_secret(column: &str) -> bool {
    matches!(column, "secret" | "repair.token")
}

fn is_placeholder(column: &str, cell: &str) -> bool {
    let word = cell
        .trim_matches(['(', ')', '<', '>', '[', ']', ' '])
        .to_lowercase();
    let is_missing = NO_VALUE.contains(&word.as_str());
    if !is_secret(column) {
        return column == "tenant" && is_missing;
    }
    let is_mask = !word.contains(char::is_alphanumeric)
        || word.contains("****")
        || word.contains("•••")
        || (word.len() >= 3 && word.bytes().all(|byte| byte == b'x'));
    is_missing || is_mask || NO_SECRET.contains(&word.as_str())
}

/// Goes by the shape, because each language has its own words. Free text may be a colour or a tag, such as `#FFF`.
fn is_formula_error(cell: &str, is_strict: bool) -> bool {
    let Some(word) = cell.strip_prefix('#') else {
        return cell.split_once(':').is_some_and(|(word, code)| {
            matches!(word.trim_end(), "Err" | "Fehler") && is_digits(code)
        });
    };
    let is_of_word = |c: char| (c.is_alphabetic() && !c.is_lowercase()) || "/0_.¡¿!? ".contains(c);
    let is_marked = word.ends_with(['!', '?']) || word.contains('/') || word == "NV";
    (is_strict || is_marked) && word.chars().count() <= 20 && word.chars().all(is_of_word)
}

fn has_thousands(cell: &str) -> bool {
    let Some((first, rest)) = cell.split_once(['.', ',']) else {
        return false;
    };
    first.len() <= 3
        && is_digits(first)
        && rest
            .split(['.', ','])
            .all(|group| group.len() == 3 && is_digits(group))
}

/// Says what a spreadsheet may have done to a column's numbers, unless one of them shows that it kept them as text. It is an
/// error if there are too many zeros for chance.
fn rounding_warning(column: &str, cells: &[&str]) -> Result<Option<String>, String> {
    let numbers = || cells.iter().filter(|cell| is_digits(cell));
    let ends: String = numbers()
        .filter_map(|cell| cell.get(KEPT_DIGITS..))
        .collect();
    if ends.bytes().any(|digit| digit != b'0') {
        return Ok(None);
    }
    let rounded =
        format!("the long numbers in `{column}` all end in zeros, as a spreadsheet rounds them");
    if ends.len() >= 3 {
        return Err(format!("{rounded}: {AS_TEXT}"));
    }
    let is_text = numbers().any(|cell| cell.len() > 1 && cell.starts_with('0'));
    let sign = match ends.is_empty() {
        _ if is_text || numbers().next().is_none() => return Ok(None),
        false => rounded,
        true if is_id(column) => {
            format!("no number in `{column}` begins with 0, and a spreadsheet drops such zeros")
        }
        true => return Ok(None),
    };
    Ok(Some(format!("{sign}: compare them with the original data")))
}
