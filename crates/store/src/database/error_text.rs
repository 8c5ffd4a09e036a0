//! Formats database errors so that they are safe to log.

use hookgate_base::sqlstate::ErrorClass;

use super::Unreplicated;

/// Formats the error without exposing row values. Postgres quotes values in errors about data, constraints and
/// triggers. If the failed statement came from a handler, these values may be event data. So for those errors, the text
/// contains only the SQLSTATE and the table and constraint names.
pub fn without_rows(error: &sqlx::Error) -> String {
    use ErrorClass::{Character, NoPartition, Raised, Value};
    if let Some(fault) = Unreplicated::from_error(error) {
        return fault.to_string();
    }
    let quotes = matches!(
        ErrorClass::from_error(error),
        Some(Character | NoPartition | Raised | Value)
    );
    let Some(refusal) = error.as_database_error().filter(|_| quotes) else {
        return error.to_string();
    };
    let code = refusal.code().unwrap_or_default();
    let named = [
        ("table", refusal.table()),
        ("constraint", refusal.constraint()),
    ];
    let named = named
        .iter()
        .filter_map(|(what, name)| Some(format!(", {what} {}", (*name)?)));
    format!(
        "refused by the database: SQLSTATE {code}{}",
        named.collect::<String>()
    )
}
