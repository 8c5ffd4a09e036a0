//! Retrieves single objects: those that a list omitted, and those whose listed state can't be ordered against the row.
//!
//! An unlisted object may still exist, as inline prices do. A 404 counts as a deletion only if all of these hold:
//!
//! - Stripe responds with 404 for deleted objects of this type.
//! - The row is in the key's mode, and is too old for the API to be lagging behind its webhook.
//! - The key belongs to the account that the table's rows came from, or Stripe lists the deletion's event.

use chrono::TimeDelta;
use hookgate_base::intervals::scaled_delta;
use hookgate_base::objects::{FetchErrorKind, Fetched, ObjectRef, Priority, ReadInterval, stripe};
use hookgate_base::state_table::{
    ApiState, Revision, RowKey, TableError, UnsyncedRow, WriteOutcome,
};

use super::plan::{Account, Plan};
use super::report::Progress;
use super::step::{Checkpoint, Context, StepError};

const PAGE_SIZE: usize = 100;
/// How long after a webhook the API may still respond with 404 for a new object.
const MAX_API_LAG: TimeDelta = TimeDelta::seconds(10);
/// How often a compare-and-set is tried before the whole step is retried.
const MAX_WRITE_ATTEMPTS: usize = 5;

pub(super) enum Lookup {
    /// The provider knows the object, although it may report it as deleted.
    Known(Fetched),
    NotFound(ReadInterval),
}

/// Verifies one page of the rows that have not been written since the backfill began. Returns whether there are more.
pub(super) async fn page(
    context: &Context,
    plan: &Plan,
    account: &Account,
    kind: &str,
    checkpoint: &mut Checkpoint,
    progress: &mut Progress,
) -> Result<bool, StepError> {
    let last_id = checkpoint.verified_up_to.as_deref().unwrap_or_default();
    let after = account.row_key(context, kind, last_id);
    let rows = context
        .table
        .unsynced(&after, plan.started_at, PAGE_SIZE as i64)
        .await
        .map_err(StepError::Table)?;

    let has_more = rows.len() == PAGE_SIZE;
    for row in rows {
        if account.should_have(&row) {
            verify_row(context, account, kind, &row, checkpoint, progress).await?;
        }
        checkpoint.verified_up_to = Some(row.id);
    }
    Ok(has_more)
}

async fn verify_row(
    context: &Context,
    account: &Account,
    kind: &str,
    row: &UnsyncedRow,
    checkpoint: &mut Checkpoint,
    progress: &mut Progress,
) -> Result<(), StepError> {
    let key = account.row_key(context, kind, &row.id);
    let fetched = match retrieve_row(context, account, kind, row).await? {
        Lookup::Known(fetched) => fetched,
        Lookup::NotFound(read) => {
            // The plan puts the types that never disappear first, so this is known before anything is deleted.
            if !is_missing_once_deleted(kind) {
                checkpoint.has_foreign_rows = true;
            }
            let is_trusted =
                !checkpoint.has_foreign_rows && is_key_confirmed(context, account, row).await?;
            if !is_trusted && !has_deletion_event(context, account, &key).await? {
                progress.record_unverified(&key);
                return Ok(());
            }
            Fetched { data: None, read }
        }
    };

    match compare_and_set(context, &key, fetched, row.revision, progress).await? {
        Some(revision) => resolve_conflict(context, account, &key, revision, progress).await,
        None => Ok(()),
    }
}

/// Asks again for each deletion, because a reload or another gateway may use another key than the plan did.
async fn is_key_confirmed(
    context: &Context,
    account: &Account,
    row: &UnsyncedRow,
) -> Result<bool, StepError> {
    // Stripe rejects a request for a connected account unless the key belongs to its platform.
    if account.id.is_some() {
        return Ok(true);
    }
    let Some(known) = &account.known_object else {
        return Ok(false);
    };
    if row.has_event && !known.has_event {
        return Ok(false);
    }

    let lookup = retrieve(context, account, &known.kind, &known.id).await?;
    Ok(matches!(lookup, Lookup::Known(_)))
}

/// Whether Stripe lists an event for the object's deletion. It keeps events for 30 days.
async fn has_deletion_event(
    context: &Context,
    account: &Account,
    key: &RowKey,
) -> Result<bool, StepError> {
    // After a 404, the reader looks for a deletion since the time of this event.
    let object = ObjectRef {
        event: r#"{"created": 0}"#.into(),
        ..object_ref(context, account, &key.kind, &key.id)
    };
    let lookup = get(context, &object).await?;
    Ok(matches!(lookup, Lookup::Known(Fetched { data: None, .. })))
}

/// Retrieves and writes an object until no other write comes in between.
pub(super) async fn resolve_conflict(
    context: &Context,
    account: &Account,
    key: &RowKey,
    mut revision: Revision,
    progress: &mut Progress,
) -> Result<(), StepError> {
    for _ in 0..MAX_WRITE_ATTEMPTS {
        // The object has only just changed, so a 404 proves nothing. Its webhook or the next backfill decides.
        let Lookup::Known(fetched) = retrieve(context, account, &key.kind, &key.id).await? else {
            return Ok(());
        };
        match compare_and_set(context, key, fetched, revision, progress).await? {
            Some(newer) => revision = newer,
            None => return Ok(()),
        }
    }
    Err(StepError::Table(TableError(format!(
        "a row of type `{}` changed each time that its object was retrieved",
        key.kind
    ))))
}

/// Returns the row's new revision if there was a conflict.
async fn compare_and_set(
    context: &Context,
    key: &RowKey,
    fetched: Fetched,
    revision: Revision,
    progress: &mut Progress,
) -> Result<Option<Revision>, StepError> {
    let is_deletion = fetched.data.is_none();
    let state = ApiState {
        key: key.clone(),
        data: fetched.data.map(|data| data.get().to_owned()),
        read_from: fetched.read.earliest,
        read_until: fetched.read.latest,
        after_revision: Some(revision),
    };

    let outcomes = context
        .table
        .write(vec![state])
        .await
        .map_err(StepError::Table)?;
    for outcome in outcomes {
        match outcome {
            Ok(WriteOutcome::Conflict(revision)) => return Ok(Some(revision)),
            Ok(outcome) => progress.record_write(key, outcome, is_deletion),
            Err(reason) => progress.record_rejected(key, reason.to_string()),
        }
    }
    Ok(None)
}

/// Retrieves a row's object. After a 404 for a recently written row, it waits for the API to catch up and asks again.
pub(super) async fn retrieve_row(
    context: &Context,
    account: &Account,
    kind: &str,
    row: &UnsyncedRow,
) -> Result<Lookup, StepError> {
    let now = context.table.now().await.map_err(StepError::Table)?;
    let max_lag = scaled_delta(MAX_API_LAG);
    let remaining_lag = (row.synced_at + max_lag - now).min(max_lag);

    let lookup = retrieve(context, account, kind, &row.id).await?;
    match (&lookup, remaining_lag.to_std()) {
        (Lookup::NotFound(_), Ok(wait)) => {
            tokio::time::sleep(wait).await;
            retrieve(context, account, kind, &row.id).await
        }
        _ => Ok(lookup),
    }
}

async fn retrieve(
    context: &Context,
    account: &Account,
    kind: &str,
    id: &str,
) -> Result<Lookup, StepError> {
    get(context, &object_ref(context, account, kind, id)).await
}

fn object_ref(context: &Context, account: &Account, kind: &str, id: &str) -> ObjectRef {
    ObjectRef {
        kind: kind.to_owned(),
        id: id.to_owned(),
        scope: account.scope(context),
        ..ObjectRef::default()
    }
}

async fn get(context: &Context, object: &ObjectRef) -> Result<Lookup, StepError> {
    let result = context
        .reader
        .get(&context.source, object, Priority::Background)
        .await;
    match result {
        Ok(fetched) => Ok(Lookup::Known(fetched)),
        Err(error) => match error.kind {
            FetchErrorKind::NotFound(read) => Ok(Lookup::NotFound(read)),
            _ => Err(error.into()),
        },
    }
}

pub(super) fn is_missing_once_deleted(kind: &str) -> bool {
    stripe::object_type(kind).is_some_and(stripe::ObjectType::is_missing_once_deleted)
}
