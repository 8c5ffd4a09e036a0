//! Writes one page of a provider's list to the table.

use hookgate_base::objects::FetchErrorKind;
use hookgate_base::state_table::{ApiState, RowKey, WriteOutcome};
use serde::{Deserialize, Serialize};

use super::plan::Account;
use super::report::Progress;
use super::step::{Context, StepError, storable_message};
use super::verify;

/// How often a list may start again because all of its stored cursors have become invalid.
const MAX_RESTARTS: u32 = 3;

/// Stripe's cursor is an object's id, and is rejected once that object is deleted:
/// <https://github.com/stripe/stripe-go/issues/1030>. The list then continues after the object before it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ListPosition {
    /// The cursors of the previous page. The last one is used.
    cursors: Vec<String>,
    restarts: u32,
}

/// Returns whether the list has more pages.
pub(super) async fn page(
    context: &Context,
    account: &Account,
    kind: &str,
    position: &mut ListPosition,
    progress: &mut Progress,
) -> Result<bool, StepError> {
    let scope = account.scope(context);
    let cursor = position.cursors.last().cloned();
    let listed = context
        .reader
        .list(&context.source, kind, &scope, cursor.as_deref())
        .await;
    let page = match listed {
        Ok(page) => page,
        Err(error) if error.kind == FetchErrorKind::InvalidCursor => {
            position.cursors.pop();
            if position.cursors.is_empty() {
                position.restarts += 1;
            }
            if position.restarts > MAX_RESTARTS {
                return Err(StepError::Permanent(storable_message(&error)));
            }
            return Ok(true);
        }
        Err(error) => return Err(error.into()),
    };

    let mut cursors = Vec::new();
    let mut states = Vec::new();
    for object in page.objects {
        cursors.push(object.cursor);
        states.push(ApiState {
            key: RowKey {
                source: context.source.clone(),
                account: object.account.unwrap_or_default(),
                kind: kind.to_owned(),
                id: object.id,
            },
            data: Some(object.data.get().to_owned()),
            read_from: page.read.earliest,
            read_until: page.read.latest,
            after_revision: None,
        });
    }

    let count = states.len() as i64;
    if count > 0 {
        write(context, account, states, progress).await?;
    }
    progress.count(kind, |counts| counts.listed += count);

    let Some(next) = page.next else {
        return Ok(false);
    };
    cursors.push(next);
    cursors.dedup();
    position.cursors = cursors;
    Ok(true)
}

async fn write(
    context: &Context,
    account: &Account,
    states: Vec<ApiState>,
    progress: &mut Progress,
) -> Result<(), StepError> {
    let keys: Vec<RowKey> = states.iter().map(|state| state.key.clone()).collect();
    let outcomes = context
        .table
        .write(states)
        .await
        .map_err(StepError::Table)?;

    let mut conflicts = Vec::new();
    for (key, outcome) in keys.into_iter().zip(outcomes) {
        match outcome {
            Ok(WriteOutcome::Conflict(revision)) => conflicts.push((key, revision)),
            Ok(outcome) => progress.record_write(&key, outcome, false),
            Err(reason) => progress.record_rejected(&key, reason.to_string()),
        }
    }

    for (key, revision) in conflicts {
        verify::resolve_conflict(context, account, &key, revision, progress).await?;
    }
    Ok(())
}
