//! Advances a backfill by one page. A step that fails leaves the checkpoint at the work that it has not finished.

use std::sync::Arc;
use std::time::Duration;

use hookgate_base::objects::{FetchError, FetchErrorKind, ObjectReader};
use hookgate_base::state_table::{StateTable, TableError};
use hookgate_store::sql::tables::coverage::Loaded;
use serde::{Deserialize, Serialize};

use super::load::{self, ListPosition};
use super::plan::{self, Account, Plan};
use super::report::{Progress, SkippedAccount};
use super::verify;

/// The API and the table that a backfill compares.
pub(super) struct Context {
    pub(super) source: String,
    pub(super) api_version: Option<String>,
    pub(super) reader: Arc<dyn ObjectReader>,
    pub(super) table: Arc<dyn StateTable>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error("{}", storable_message(.0))]
    Api(#[from] FetchError),
    /// The table could not be read or written. The step is retried.
    #[error("{0}")]
    Table(TableError),
    #[error("{0}")]
    Permanent(String),
}

/// A backfill's errors are stored unencrypted and appear in alerts, so they must not quote the provider.
pub(super) fn storable_message(error: &FetchError) -> String {
    let message = error.without_quote.as_deref().unwrap_or(&error.message);
    message.to_owned()
}

impl StepError {
    pub(super) fn is_permanent(&self) -> bool {
        match self {
            Self::Api(error) => matches!(
                error.kind,
                FetchErrorKind::Rejected | FetchErrorKind::NoTestKey
            ),
            Self::Table(_) => false,
            Self::Permanent(_) => true,
        }
    }

    pub(super) fn retry_after(&self) -> Duration {
        match self {
            Self::Api(error) => error.retry_after.unwrap_or_default(),
            Self::Table(_) | Self::Permanent(_) => Duration::ZERO,
        }
    }
}

/// Where a backfill resumes. It is stored as JSON.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Checkpoint {
    /// Indexes into the plan's accounts and types.
    account_index: usize,
    type_index: usize,
    list: ListPosition,
    /// The id of the last verified row, which is empty before the first. `None` until the list has been loaded.
    pub(super) verified_up_to: Option<String>,
    /// Whether some rows of the current account must have come from another Stripe account.
    pub(super) has_foreign_rows: bool,
    skipped_accounts: usize,
    /// How many objects of the current account and type were listed.
    listed: i64,
    /// Whether some rows of the current account and type still differ from the provider's objects.
    has_wrong_rows: bool,
    /// Why the first of [`Progress::failed_types`] failed.
    pub(super) failure: Option<String>,
    /// The parts that were finished since the checkpoint was last stored.
    #[serde(skip)]
    pub(super) loaded: Vec<Loaded>,
}

impl Checkpoint {
    fn current<'a>(&self, plan: &'a Plan) -> Option<(&'a Account, &'a str)> {
        let account = plan.accounts.get(self.account_index)?;
        let kind = plan.types.get(self.type_index)?;
        Some((account, kind.as_str()))
    }

    pub(super) fn is_finished(&self, plan: &Plan) -> bool {
        self.current(plan).is_none()
    }

    pub(super) fn describe(&self, plan: &Plan) -> Option<String> {
        let (_, kind) = self.current(plan)?;
        let action = if self.verified_up_to.is_some() {
            "verifying"
        } else {
            "listing"
        };
        Some(match plan.accounts.len() {
            1 => format!("{action} {kind}"),
            total => format!(
                "{action} {kind} in account {} of {total}",
                self.account_index + 1
            ),
        })
    }

    fn finish_type(&mut self, plan: &Plan) {
        if let Some((account, kind)) = self.current(plan) {
            self.loaded.push(Loaded {
                part: account.part(kind),
                listed: self.listed,
                is_complete: !self.has_wrong_rows,
            });
        }
        self.next_type(plan);
    }

    fn next_type(&mut self, plan: &Plan) {
        self.type_index += 1;
        self.list = ListPosition::default();
        self.verified_up_to = None;
        self.listed = 0;
        self.has_wrong_rows = false;

        if self.type_index == plan.types.len() {
            self.account_index += 1;
            self.type_index = 0;
            self.has_foreign_rows = false;
        }
    }

    /// A disconnected account keeps its rows, and no backfill could do more for it.
    fn skip_account(&mut self, plan: &Plan) {
        self.skipped_accounts += 1;
        for _ in self.type_index..plan.types.len() {
            self.finish_type(plan);
        }
    }
}

pub(super) async fn run(
    context: &Context,
    plan: &Plan,
    checkpoint: &mut Checkpoint,
    progress: &mut Progress,
) -> Result<(), StepError> {
    let Some((account, kind)) = checkpoint.current(plan) else {
        return Ok(());
    };

    if progress.failed_types.iter().any(|failed| failed == kind) {
        checkpoint.next_type(plan);
    } else {
        match run_or_skip(context, plan, account, kind, checkpoint, progress).await {
            // The key may lack the permission for only this type.
            Err(error) if error.is_permanent() => {
                checkpoint.failure.get_or_insert_with(|| error.to_string());
                progress.failed_types.push(kind.to_owned());
                checkpoint.next_type(plan);
            }
            result => result?,
        }
    }

    if checkpoint.is_finished(plan) {
        let mut parts = plan.parts_for_other_accounts();
        parts.retain(|part| !progress.failed_types.contains(&part.object_type));
        checkpoint
            .loaded
            .extend(parts.into_iter().map(|part| Loaded {
                part,
                listed: 0,
                is_complete: true,
            }));
    }
    Ok(())
}

/// Runs one page, or skips the account if it has disconnected.
async fn run_or_skip(
    context: &Context,
    plan: &Plan,
    account: &Account,
    kind: &str,
    checkpoint: &mut Checkpoint,
    progress: &mut Progress,
) -> Result<(), StepError> {
    let result = run_page(context, plan, account, kind, checkpoint, progress).await;
    let (id, error) = match (&account.id, result) {
        (Some(id), Err(StepError::Api(error))) if error.kind == FetchErrorKind::Rejected => {
            (id, storable_message(&error))
        }
        (_, result) => return result,
    };

    // If the key fails for the platform too, the key is the problem.
    let platform = Account::new(None, account.livemode);
    context
        .reader
        .list(&context.source, kind, &platform.scope(context), None)
        .await?;

    // So it is if it fails for every connected account, unless they have all left the platform.
    let connected: Vec<&String> = plan.accounts.iter().flat_map(|it| &it.id).collect();
    if checkpoint.skipped_accounts + 1 == connected.len() {
        let have_all_left = match plan::accounts_at_provider(context, &platform).await {
            Ok(current) => !current.iter().any(|id| connected.contains(&id)),
            Err(error) if error.is_permanent() => false,
            Err(error) => return Err(error),
        };
        if !have_all_left {
            return Err(StepError::Permanent(format!(
                "the API key can't access any of the connected accounts, such as {id}: {error}. If they have \
                 disconnected, let the key read Accounts, so that hookgate can confirm that"
            )));
        }
    }

    progress.record_skipped(SkippedAccount {
        account: id.clone(),
        livemode: account.livemode,
        error,
    });
    checkpoint.skip_account(plan);
    Ok(())
}

async fn run_page(
    context: &Context,
    plan: &Plan,
    account: &Account,
    kind: &str,
    checkpoint: &mut Checkpoint,
    progress: &mut Progress,
) -> Result<(), StepError> {
    // Only the platform has a list of accounts.
    if kind == "account" && account.id.is_some() {
        checkpoint.finish_type(plan);
        return Ok(());
    }

    let before = progress.total;
    let is_listing = checkpoint.verified_up_to.is_none();
    let has_more = if is_listing {
        load::page(context, account, kind, &mut checkpoint.list, progress).await
    } else {
        verify::page(context, plan, account, kind, checkpoint, progress).await
    };

    // A page that fails halfway can have found wrong rows too.
    let after = progress.total;
    checkpoint.listed += after.listed - before.listed;
    checkpoint.has_wrong_rows |=
        after.unverified > before.unverified || after.rejected > before.rejected;

    if has_more? {
        return Ok(());
    }
    if is_listing {
        checkpoint.verified_up_to = Some(String::new());
    } else {
        checkpoint.finish_type(plan);
    }
    Ok(())
}
