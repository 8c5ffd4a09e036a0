//! Advances a backfill by one page. A step that fails leaves the checkpoint at the work that it has not finished.

use std::sync::Arc;
use std::time::Duration;

use hookgate_base::objects::{FetchError, FetchErrorKind, ObjectReader, Scope};
use hookgate_base::state_table::StateTable;
use serde::{Deserialize, Serialize};

use super::load::{self, ListPosition};
use super::plan::{Account, Plan};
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
    #[error(transparent)]
    Api(#[from] FetchError),
    /// The table could not be read or written. The step is retried.
    #[error("{0}")]
    Table(String),
    #[error("{0}")]
    Permanent(String),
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

    fn next_type(&mut self, plan: &Plan) {
        self.type_index += 1;
        self.list = ListPosition::default();
        self.verified_up_to = None;
        if self.type_index == plan.types.len() {
            self.next_account();
        }
    }

    fn next_account(&mut self) {
        *self = Self {
            account_index: self.account_index + 1,
            skipped_accounts: self.skipped_accounts,
            ..Self::default()
        };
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

    let result = run_page(context, plan, account, kind, checkpoint, progress).await;
    let (id, error) = match (&account.id, result) {
        (Some(id), Err(StepError::Api(error))) if error.kind == FetchErrorKind::Rejected => {
            (id, error)
        }
        (_, result) => return result,
    };

    // One disconnected account must not stop the others. But if the key fails for the platform too, or for every
    // connected account, the key is the problem.
    let platform = Scope {
        account: None,
        ..account.scope(context)
    };
    context
        .reader
        .list(&context.source, kind, &platform, None)
        .await?;

    checkpoint.skipped_accounts += 1;
    let connected = plan
        .accounts
        .iter()
        .filter(|account| account.id.is_some())
        .count();
    if checkpoint.skipped_accounts == connected {
        return Err(StepError::Permanent(format!(
            "the API key can't access any of the connected accounts, such as {id} (`--accounts self` leaves them out): {error}"
        )));
    }

    progress.record_skipped(SkippedAccount {
        account: id.clone(),
        livemode: account.livemode,
        error: error.message,
    });
    checkpoint.next_account();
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
        checkpoint.next_type(plan);
    } else if checkpoint.verified_up_to.is_none() {
        let has_more = load::page(context, account, kind, &mut checkpoint.list, progress).await?;
        if !has_more {
            checkpoint.verified_up_to = Some(String::new());
        }
    } else {
        let has_more = verify::page(context, plan, account, kind, checkpoint, progress).await?;
        if !has_more {
            checkpoint.next_type(plan);
        }
    }
    Ok(())
}
