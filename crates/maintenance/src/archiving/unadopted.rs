//! Looks for objects in the archive's bucket that the catalog lacks, as after the database was lost or restored from a
//! backup. They can't be restored, and erasures miss them, until an admin adopts them.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use hookgate_base::counted;
use hookgate_base::intervals::scaled;
use hookgate_store::database::query;
use sqlx::PgPool;
use tokio::time::{Instant, sleep, timeout};

use crate::round::Round;
use hookgate_archive::{Archive, ArchiveError, MANIFEST_SUFFIX, Manifest, OBJECT_SUFFIX, catalog};
use hookgate_health::failing_steps::{self, UNADOPTED, UNADOPTED_FOREIGN};

/// The time between two scans. Their findings are shown for an hour.
const SCAN_INTERVAL: Duration = Duration::from_secs(30 * 60);
/// How soon a scan follows one that failed, or an adoption.
const RETRY_DELAY: Duration = Duration::from_secs(60);
const TIME_LIMIT: Duration = Duration::from_secs(10 * 60);
/// How many names one statement looks up.
const LOOKUP_BATCH_SIZE: usize = 1_000;
/// How many manifests a scan reads to learn who wrote their objects.
const MAX_MANIFESTS: usize = 200;

/// Scans the bucket at once and then now and again, until the future is dropped.
pub(crate) async fn watch(pool: &PgPool, archive: Option<&Archive>) {
    let Some(archive) = archive else { return };
    loop {
        let due = Instant::now() + SCAN_INTERVAL;
        let has_found = match timeout(TIME_LIMIT, scan(pool, archive)).await {
            Ok(Ok(has_found)) => has_found,
            // Writing to the archive reports a bucket that fails.
            Ok(Err(error)) => {
                tracing::debug!(%error, "archive.not_surveyed");
                sleep(scaled(RETRY_DELAY)).await;
                continue;
            }
            Err(_) => false,
        };

        while Instant::now() < due {
            sleep(scaled(RETRY_DELAY)).await;
            if has_found && is_withdrawn(pool).await {
                break;
            }
        }
    }
}

/// Whether an adoption has withdrawn the last scan's findings.
async fn is_withdrawn(pool: &PgPool) -> bool {
    let steps = query(pool, async |conn| failing_steps::persistent(conn).await).await;
    steps.is_ok_and(|steps| {
        !steps
            .iter()
            .any(|it| [UNADOPTED, UNADOPTED_FOREIGN].contains(&it.step.as_str()))
    })
}

/// Stores what is unknown, so that every process can report it. Returns whether there is any.
async fn scan(pool: &PgPool, archive: &Archive) -> Result<bool, ArchiveError> {
    let (stems, are_more) = find_uncataloged(pool, archive).await?;
    let (mut own, mut foreign) = (0_usize, 0_usize);
    if !stems.is_empty() {
        let deployment = query(pool, async |conn| catalog::deployment(conn).await).await?;
        for stem in stems {
            let name = format!("{stem}{MANIFEST_SUFFIX}");
            // The object may have been deleted and forgotten since it was listed.
            let Some(bytes) = archive.bucket().get(&name).await? else {
                continue;
            };
            match Manifest::parse(&name, &bytes) {
                Ok(manifest) if manifest.deployment == deployment => own += 1,
                Ok(_) => foreign += 1,
                Err(_) => {}
            }
        }
    }

    let mut round = Round::default();
    let at_least = if are_more { "at least " } else { "" };
    for (step, objects, whose) in [
        (UNADOPTED, own, "this database wrote but"),
        (
            UNADOPTED_FOREIGN,
            foreign,
            "another database wrote and this one",
        ),
    ] {
        let found = counted(objects, "object", "objects");
        let error = format!("The archive has {at_least}{found} that {whose} does not know");
        round.record_failure(step, (objects > 0).then_some(error));
    }
    round.store(pool).await?;
    Ok(own + foreign > 0)
}

/// Returns the newest finished objects that the catalog lacks, without their suffix, and whether there are more.
async fn find_uncataloged(
    pool: &PgPool,
    archive: &Archive,
) -> Result<(Vec<String>, bool), ArchiveError> {
    let mut stems = Vec::<String>::new();
    let mut are_more = false;
    let mut listing = archive.bucket().list("", None);
    let mut is_over = false;
    while !is_over {
        let mut names = Vec::new();
        while !is_over && names.len() < LOOKUP_BATCH_SIZE {
            match listing.try_next().await? {
                Some(it) => names.extend(
                    it.name
                        .strip_suffix(MANIFEST_SUFFIX)
                        .map(|stem| format!("{stem}{OBJECT_SUFFIX}")),
                ),
                None => is_over = true,
            }
        }

        let lacking = query(pool, async |conn| catalog::unlisted(conn, &names).await).await?;
        stems.extend(
            lacking
                .iter()
                .filter_map(|name| name.strip_suffix(OBJECT_SUFFIX))
                .map(str::to_owned),
        );

        // The last part of a name begins with the time of writing.
        stems.sort_by(|one, other| other.rsplit('/').next().cmp(&one.rsplit('/').next()));
        are_more |= stems.len() > MAX_MANIFESTS;
        stems.truncate(MAX_MANIFESTS);
    }
    Ok((stems, are_more))
}
