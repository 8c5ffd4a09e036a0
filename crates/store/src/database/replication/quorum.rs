//! Decides which standbys count, and how far enough of them have got. This module does no I/O.
//! <https://www.postgresql.org/docs/current/runtime-config-replication.html#GUC-SYNCHRONOUS-STANDBY-NAMES>

use super::Unreplicated;
use crate::sql::system::replication::ReplicationStatus;

/// Returns the highest WAL position that the required number of standbys have flushed. Every standby in
/// `synchronous_standby_names` counts, so `FIRST` is treated like `ANY`.
pub(super) fn reached(standing: &ReplicationStatus) -> Result<i64, Unreplicated> {
    let ReplicationStatus {
        synchronous_commit,
        synchronous_standby_names: setting,
        role,
        standbys,
        ..
    } = standing;
    if ["off", "local"].contains(&synchronous_commit.as_str()) {
        return Err(Unreplicated::not_waiting(synchronous_commit));
    }
    let (needed, names) = parse(setting);
    if names.is_empty() {
        return Err(Unreplicated::unnamed());
    }
    let is_named = |standby: &str| {
        names
            .iter()
            .any(|name| name == "*" || name.eq_ignore_ascii_case(standby))
    };
    let named: Vec<_> = standbys
        .iter()
        .filter(|standby| is_named(&standby.name))
        .collect();
    if named.len() < needed {
        return Err(Unreplicated::too_few(named.len(), needed, setting));
    }
    // Postgres shows a null position to a role that lacks `pg_read_all_stats`.
    let mut positions: Vec<i64> = named.iter().filter_map(|standby| standby.flushed).collect();
    positions.sort_unstable();
    positions
        .into_iter()
        .nth_back(needed - 1)
        .ok_or_else(|| Unreplicated::hidden(role))
}

/// Reads `a, b`, `2 (a, b)`, `FIRST 2 (a, b)` or `ANY 2 (a, b)` as a number above zero and the names. Postgres has
/// checked the syntax.
fn parse(setting: &str) -> (usize, Vec<String>) {
    let mut needed = 1;
    let mut words = Vec::new();
    let mut word = String::new();
    let mut is_quoted = false;
    let mut letters = setting.chars().chain([' ']).peekable();
    while let Some(letter) = letters.next() {
        if letter == '"' && !(is_quoted && letters.next_if_eq(&'"').is_some()) {
            is_quoted = !is_quoted;
        } else if is_quoted || !(letter.is_ascii_whitespace() || "(),".contains(letter)) {
            word.push(letter);
        } else {
            words.extend(Some(std::mem::take(&mut word)).filter(|word| !word.is_empty()));
            if letter == '(' {
                needed = std::mem::take(&mut words)
                    .pop()
                    .and_then(|number| number.parse().ok())
                    .unwrap_or(1);
            }
        }
    }
    (needed.max(1), words)
}

#[cfg(test)]
mod tests {
    use sqlx::types::Json;

    use super::*;
    use crate::sql::system::replication::Standby;

    fn judged(synchronous_commit: &str, setting: &str) -> Result<i64, String> {
        let standbys = [
            ("a", Some(30)),
            ("B", Some(20)),
            ("c (\"1\"), d", Some(10)),
            ("unseen", None),
        ];
        let standing = ReplicationStatus {
            server: chrono::DateTime::UNIX_EPOCH,
            flushed: Some(40),
            synchronous_commit: synchronous_commit.into(),
            synchronous_standby_names: setting.into(),
            role: "app".into(),
            standbys: Json(
                standbys
                    .map(|(name, flushed)| Standby {
                        name: name.into(),
                        flushed,
                    })
                    .into(),
            ),
        };
        reached(&standing).map_err(|fault| fault.to_string())
    }

    #[test]
    fn quorum_position_is_that_of_the_slowest_required_standby() {
        let table = [
            ("b", 20),
            ("gone,b", 20),
            ("*", 30),
            ("ANY 1 (a, b, unseen)", 30),
            ("any 2(\"a\",b)", 20),
            ("FIRST 3 (*)", 10),
            (r#"2 (a, "c (""1""), d")"#, 10),
        ];
        for (setting, expected) in table {
            assert_eq!(judged("remote_write", setting), Ok(expected), "{setting}");
        }
    }

    #[test]
    fn each_synchronous_replication_problem_reports_its_cause() {
        let table = [
            ("off", "a", "`synchronous_commit` is `off`"),
            ("local", "a", "`synchronous_commit` is `local`"),
            ("on", "", "`synchronous_standby_names` is empty"),
            ("on", "ANY 2 (a, gone)", "(1 of 2,"),
            (
                "on",
                "ANY 2 (a, unseen)",
                "`grant pg_read_all_stats to app`",
            ),
        ];
        for (synchronous_commit, setting, expected) in table {
            let fault = judged(synchronous_commit, setting).unwrap_err();
            assert!(fault.contains(expected), "{fault}");
        }
    }
}
