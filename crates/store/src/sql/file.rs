//! Loads long statements from `.sql` files, where they can be read whole.
//!
//! The files use two features of [psql's syntax](https://www.postgresql.org/docs/current/app-psql.html), so they also
//! run in psql once their variables are set:
//!
//! - `:name` is a parameter. Here it becomes `$1`, `$2` and so on. Values are bound, and never become part of the text.
//! - `\if :name`, `\else` and `\endif`, each on its own line, enclose an optional section. Postgres sets up every part
//!   of a statement at each execution, so it pays to leave out the parts that a call does not need.
//!
//! Comment lines are not sent to Postgres, except for the file's first line. It summarises the statement for
//! `pg_stat_activity`, which shows only the start of a long text.

/// Makes a [`Statement`](super::Statement) from a file next to the calling source file. Each combination of sections
/// is rendered once per process. `capacity` is the expected size of all arguments, in bytes.
///
/// Parameters that only omitted sections use are still bound. Postgres accepts that, because sqlx declares their types.
#[macro_export]
macro_rules! sql_file {
    (
        $path:literal,
        sections = [$($section:ident = $is_included:expr),* $(,)?],
        parameters = [$($parameter:ident = $value:expr),* $(,)?]
        $(, capacity = $capacity:expr)? $(,)?
    ) => {{
        const SECTIONS: &[&str] = &[$(stringify!($section)),*];
        const PARAMETERS: &[&str] = &[$(stringify!($parameter)),*];
        const VARIANTS: usize = 1 << SECTIONS.len();
        static TEXTS: [std::sync::OnceLock<String>; VARIANTS] =
            [const { std::sync::OnceLock::new() }; VARIANTS];

        let sections: &[(&str, bool)] = &[$((stringify!($section), $is_included)),*];
        let text = TEXTS[$crate::sql::file::variant_index(sections)]
            .get_or_init(|| $crate::sql::file::render(include_str!($path), sections, PARAMETERS));

        $crate::sql::Statement::with_capacity(text, PARAMETERS.len(), 0 $(+ $capacity)?)
            $(.bind_value($value))*
    }};
}
pub use sql_file;

/// Numbers a combination of sections, with one bit for each section.
pub fn variant_index(sections: &[(&str, bool)]) -> usize {
    let mut index = 0;
    for (_, is_included) in sections {
        index = 2 * index + usize::from(*is_included);
    }
    index
}

/// Returns the text to send to Postgres. An unknown section or parameter stays in the text, so Postgres rejects the
/// statement with a syntax error.
pub fn render(file: &str, sections: &[(&str, bool)], parameters: &[&str]) -> String {
    let mut text = String::new();
    // For each `\if` around the current line, whether its current branch is included.
    let mut branches: Vec<bool> = Vec::new();

    for (index, line) in file.lines().map(str::trim).enumerate() {
        let is_omitted_comment = index > 0 && line.starts_with("--");

        if let Some(name) = line.strip_prefix("\\if :")
            && let Some((_, is_included)) = sections.iter().find(|(known, _)| *known == name)
        {
            branches.push(*is_included);
        } else if line == "\\else"
            && let Some(is_included) = branches.last_mut()
        {
            *is_included = !*is_included;
        } else if line == "\\endif" {
            branches.pop();
        } else if !branches.contains(&false) && !is_omitted_comment && !line.is_empty() {
            text.push_str(&number_parameters(line, parameters));
            text.push('\n');
        }
    }
    text
}

/// Replaces each `:name` with `$n`, where `n` is the name's position in `parameters`. String literals get no special
/// treatment.
fn number_parameters(line: &str, parameters: &[&str]) -> String {
    let mut numbered = String::new();
    let mut rest = line;

    while let Some((before, after)) = rest.split_once(':') {
        numbered.push_str(before);
        let is_cast = numbered.ends_with(':');

        rest = after.trim_start_matches(|c: char| c.is_ascii_alphanumeric() || c == '_');
        let name = &after[..after.len() - rest.len()];

        let replacement = match parameters.iter().position(|known| *known == name) {
            Some(index) if !is_cast => format!("${}", index + 1),
            _ => format!(":{name}"),
        };
        numbered.push_str(&replacement);
    }
    numbered + rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::object::UNKNOWN;
    use crate::sql::config::registry::generation_sql;
    use crate::sql::ordering::{debounce, newest, place};
    use crate::sql::queue::{due, lanes};
    use crate::sql::record::STALE_ENDPOINT_IDS;
    use crate::sql::requests::deliveries;

    #[test]
    fn parameters_are_numbered_but_casts_slices_and_unknown_names_are_not() {
        assert_eq!(
            number_parameters(
                ":id, :ids[a:b], :text::text, :id, :typo",
                &["text", "id", "ids"]
            ),
            "$2, $3[a:b], $1::text, $2, :typo"
        );
    }

    #[test]
    fn sections_nest_and_only_the_first_comment_is_kept() {
        let file =
            "-- summary\n-- more\n\\if :a\nA\n  \\if :b\nB\n  \\else\nC\n  \\endif\n\\endif\nD";
        for (a, b, expected) in [
            (true, true, "-- summary\nA\nB\nD\n"),
            (true, false, "-- summary\nA\nC\nD\n"),
            (false, true, "-- summary\nD\n"),
            (false, false, "-- summary\nD\n"),
        ] {
            assert_eq!(render(file, &[("a", a), ("b", b)], &[]), expected);
        }
        assert_eq!(render("\\if :typo\n\\endif", &[], &[]), "\\if :typo\n");
    }

    /// The files spell out some expressions that other statements take from Rust constants.
    #[test]
    fn the_files_agree_with_the_shared_fragments() {
        let record = include_str!("record.sql");
        let claim = include_str!("claim.sql");
        let select_next = include_str!("ordering/select_next.sql")
            .replace(":unknown_object", &UNKNOWN.to_string());
        let competing_jobs = newest::competing_jobs();
        let (seq, out_of_order) = place::position_sql(
            "l.next_seq - count(*) over (partition by j.lane) + row_number() over (partition by j.lane order by j.ord) - 1",
        );
        let stale_ids = format!("then {STALE_ENDPOINT_IDS} else");

        let compact = |text: &str| text.split_whitespace().collect::<String>();
        for (file, fragment) in [
            (record, generation_sql!()),
            (record, deliveries::RECORD_LATE),
            (record, place::FIRST_SEQ),
            (record, seq.as_str()),
            (record, out_of_order.as_str()),
            (record, stale_ids.as_str()),
            (claim, generation_sql!()),
            (claim, due::TENANT_INDEX_CONDITIONS[0]),
            (claim, due::TENANT_INDEX_CONDITIONS[1]),
            (include_str!("claim_lanes.sql"), lanes::SEQUENCE),
            (select_next.as_str(), competing_jobs.as_str()),
            (select_next.as_str(), debounce::IS_DELAYED),
        ] {
            assert!(compact(file).contains(&compact(fragment)), "{fragment}");
        }
    }
}
