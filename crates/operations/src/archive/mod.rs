//! Lets operators list the archive, restore days from it, and repair its catalog. `erasure/archive.rs` erases in it.
//!
//! Promise: only objects that the catalog lists are read, and only if their checksum is the catalog's. So whoever can
//! write to the bucket can destroy history, but not forge it.

mod adopt;
pub mod api;
mod data_keys;
mod lookup;
mod restore;
pub mod routes;
mod rows;
mod sql;

use serde_json::json;
use sqlx::PgPool;

use crate::legal_hold;
use api::Discarded;
pub(super) use data_keys::request_cipher;
use hookgate_api::ApiError;
use hookgate_archive::{Archive, ArchiveError, Object, Record, run_blocking};
use hookgate_store::database::{begin, single};
use hookgate_store::sql::admin::audit::audit;
pub use lookup::or_archived;
pub use restore::reattach;
pub use restore::run;
pub(super) use sql::covering;

/// Reads an object's records. If the object has been replaced since it was listed, reads and returns the new version.
/// Returns `None` if it has left the catalog.
pub(super) async fn read(
    pool: &PgPool,
    archive: &Archive,
    object: &Object,
) -> Result<Option<(Object, Vec<Record>)>, ArchiveError> {
    let mut object = object.clone();
    loop {
        match archive.read(&object).await {
            Ok(records) => {
                return Ok(Some((
                    object,
                    run_blocking(move || records.collect()).await?,
                )));
            }
            Err(missing @ ArchiveError::Missing { .. }) => {
                let listed = sql::current(&mut *single(pool).await?, object.id).await?;
                match listed {
                    None => return Ok(None),
                    Some(listed) if listed.name == object.name => return Err(missing),
                    Some(listed) => object = listed,
                }
            }
            Err(error) => return Err(error),
        }
    }
}

/// Whether the error is about one object, so that others may still be read.
pub(super) fn affects_one_object(error: &ArchiveError) -> bool {
    matches!(
        error,
        ArchiveError::Missing { .. }
            | ArchiveError::Damaged { .. }
            | ArchiveError::UnsupportedFormat { .. }
    )
}

/// Gives up an object that is damaged or missing, so that erasures need not wait for it. Transaction: blocks new legal
/// holds, and commits together with the audit record.
async fn discard(
    pool: &PgPool,
    archive: &Archive,
    name: &str,
    actor: &str,
) -> Result<Discarded, ApiError> {
    let refused = |why: &str| ApiError::Conflict(format!("nothing was discarded: {why}"));
    let object = sql::find_by_name(&mut *single(pool).await?, name).await?;
    let object = object.ok_or(ApiError::NotFound(
        "object: the archive lists no object with this name",
    ))?;
    let (problem, is_there) = match read(pool, archive, &object).await {
        Err(error @ ArchiveError::Missing { .. }) => (error.to_string(), false),
        Err(error @ ArchiveError::Damaged { .. }) => (error.to_string(), true),
        Err(error) => return Err(refused(&error.to_string())),
        Ok(_) => {
            return Err(refused(
                "the object is sound. `hookgate erase` removes content",
            ));
        }
    };

    let mut tx = begin(pool).await?;
    legal_hold::block_new_holds(&mut tx).await?;
    if !sql::discard(&mut tx, &object, is_there).await? {
        return Err(refused(
            "a legal hold may cover its deliveries, or it has just been replaced",
        ));
    }

    let deliveries = object.contents.deliveries;
    audit(
        &mut tx,
        actor,
        "archive.discard",
        name,
        &json!({ "deliveries": deliveries, "problem": problem }),
    )
    .await?;
    tx.commit().await?;
    Ok(Discarded {
        object: object.name,
        deliveries,
    })
}
