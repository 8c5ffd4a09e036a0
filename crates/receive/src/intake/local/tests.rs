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
async fn what_comes_after_all_was_forgotten_stands_behind_it() {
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
async fn what_comes_between_two_tries_to_forget_is_not_forgotten() {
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
async fn what_a_failed_append_left_is_read_by_nobody_and_gone_with_the_next() {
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
fn in_a_folder_that_is_open_to_all_the_file_is_not() {
    let folder = tempfile::tempdir().unwrap();
    fs::set_permissions(folder.path(), Permissions::from_mode(0o755)).unwrap();
    let _log = open(folder.path());
    let mode = fs::metadata(folder.path().join(FILE))
        .unwrap()
        .permissions()
        .mode();
    assert_eq!(mode & 0o777, 0o600);
}
