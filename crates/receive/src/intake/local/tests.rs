//! Tests positions, failed writes and permissions of the local log.

use tokio_util::task::TaskTracker;

use super::*;

fn open(folder: &Path) -> Local {
    Local::open(folder, TaskTracker::new().token()).unwrap()
}

fn entry() -> LogEntry {
    LogEntry {
        source: "github".into(),
        received_at: DateTime::default(),
        bytes: Bytes::from_static(b"{}"),
    }
}

/// A delete may succeed although it reports a failure. The reader then continues after the position of the deleted
/// entries, so new entries must get higher positions.
#[tokio::test]
async fn positions_keep_increasing_after_all_entries_are_deleted() {
    let folder = tempfile::tempdir().unwrap();
    let log = open(folder.path());
    log.append(vec![entry(), entry()]).await.unwrap();
    let last = log
        .read(None, (10, 1000))
        .await
        .unwrap()
        .pop()
        .unwrap()
        .position;
    log.forget(last, Vec::new()).await.unwrap();
    log.append(vec![entry()]).await.unwrap();
    assert_eq!(log.read(Some(last), (10, 1000)).await.unwrap().len(), 1);
}

/// On a full disk, removing the old file may succeed while creating the new file fails. `forget` is then retried,
/// and must not delete an entry that was appended in between.
#[tokio::test]
async fn retried_delete_keeps_an_entry_appended_in_between() {
    let folder = tempfile::tempdir().unwrap();
    open(folder.path())
        .append(vec![entry(), entry()])
        .await
        .unwrap();
    let log = open(folder.path());
    let last = log
        .read(None, (10, 1000))
        .await
        .unwrap()
        .pop()
        .unwrap()
        .position;
    fs::remove_dir_all(folder.path()).unwrap();
    log.store.lock().unwrap().database = None;
    log.forget(last, Vec::new()).await.unwrap_err();
    fs::create_dir(folder.path()).unwrap();
    log.append(vec![entry()]).await.unwrap();
    log.forget(last, Vec::new()).await.unwrap();
    assert_eq!(log.read(None, (10, 1000)).await.unwrap().len(), 1);
}

/// Entries left by a failed append must never be read, because their senders got a 503. The next append removes
/// them.
#[tokio::test]
async fn entries_of_a_failed_append_are_never_read_and_the_next_append_removes_them() {
    let folder = tempfile::tempdir().unwrap();
    let log = open(folder.path());
    log.append(vec![entry()]).await.unwrap();
    log.append(vec![entry(), entry()]).await.unwrap();
    // Simulate an append that reported failure although it reached the disk.
    log.store.lock().unwrap().failed_from = Some(1);
    assert_eq!(log.read(None, (10, 1000)).await.unwrap().len(), 1);
    log.append(vec![entry()]).await.unwrap();
    assert_eq!(log.read(None, (10, 1000)).await.unwrap().len(), 2);
}

#[test]
fn log_file_has_mode_600_even_in_a_world_readable_folder() {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
    let _log = open(folder.path());
    let mode = fs::metadata(folder.path().join(FILE))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
}
