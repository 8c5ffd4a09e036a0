//! Lists, controls and waits for bulk operations. The commands for replays, erasures and restores share this code.

use std::time::Duration;

use hookgate_api::Page;
use hookgate_operations::bulk::{BulkOperation, BulkState, Control};

use crate::{ApiResponse, Client, Exit, Failure, Screen, Table};

/// How often a command reads the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The width of the progress bar.
const BAR_WIDTH: usize = 30;

/// The exit code of a command that has waited for `operation`.
pub(super) fn exit_code(operation: &impl BulkOperation) -> Exit {
    if *operation.state() == BulkState::Done {
        Exit::Done
    } else {
        Exit::No
    }
}

/// The command that lists the newest operations.
pub(super) async fn list_command<B: BulkOperation>(
    screen: Screen,
    client: &Client,
    table: fn(&[B]) -> Table,
) -> Result<Exit, Failure> {
    let page = client.get::<Page<B>>(B::PATH, &[]).await?;
    screen.table(&table(&page.items));
    Ok(screen.done(&page))
}

/// The command that pauses, resumes or cancels an operation.
pub(super) async fn control_command<B: BulkOperation>(
    screen: Screen,
    client: &Client,
    number: u32,
    control: Control,
    table: fn(&[B]) -> Table,
) -> Result<Exit, Failure> {
    let path = format!("{}/{number}/{}", B::PATH, control.verb());
    let operation = client.post::<B>(&path, &()).await?;
    screen.table(&table(std::slice::from_ref(&*operation)));
    Ok(screen.done(&operation))
}

/// Waits until an operation has stopped running, and calls `progress` with every reading, the last one included.
pub(super) async fn until_stopped<B: BulkOperation>(
    client: &Client,
    mut operation: ApiResponse<B>,
    mut progress: impl FnMut(&B),
) -> Result<ApiResponse<B>, Failure> {
    progress(&operation);
    while *operation.state() == BulkState::Running {
        tokio::time::sleep(POLL_INTERVAL).await;
        operation = client
            .get(&format!("{}/{}", B::PATH, operation.id()), &[])
            .await?;
        progress(&operation);
    }
    Ok(operation)
}

/// Draws how far an operation has got.
pub(super) fn bar(done: i64, expected: i64) -> String {
    let done = usize::try_from(done).unwrap_or_default();
    let expected = usize::try_from(expected).unwrap_or_default().max(done);
    let filled = (done * BAR_WIDTH)
        .checked_div(expected)
        .unwrap_or(BAR_WIDTH);
    format!(
        "[{}{}] {done} of {expected}",
        "#".repeat(filled),
        " ".repeat(BAR_WIDTH - filled)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_bar_is_full_when_all_items_are_done() {
        assert_eq!(bar(3, 3), format!("[{}] 3 of 3", "#".repeat(BAR_WIDTH)));
        assert!(bar(0, 3).starts_with("[ "));
        assert!(bar(0, 0).ends_with("0 of 0"));
    }
}
