//! Adds objects to the catalog from their manifests, after the database was lost or restored from a backup.
//!
//! Promise: without `trust_bucket`, only objects are taken that a gateway with a configured sealing key wrote. Of two
//! versions of an object, the one with more erased deliveries stays, so no erasure is undone.

use std::time::Duration;

use futures_util::TryStreamExt as _;
use hookgate_base::sealing::DataKey;
use hookgate_store::database::{begin, query, single};
use hookgate_store::sql::admin::audit::audit;
use hookgate_store::sql::retention::partitions::{CLASSES, stamped_at};
use hookgate_store::sql::retention::restored::{self, rows};
use serde_json::json;
use sqlx::PgConnection;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

use super::api::{AdoptRequest, Adopted};
use super::{affects_one_object, sql};
use hookgate_api::{ApiError, Operator};
use hookgate_archive::{
    Archive, ArchiveError, MANIFEST_SUFFIX, Manifest, OBJECT_SUFFIX, Object, catalog, run_blocking,
};
use hookgate_health::failing_steps::{self, UNADOPTED, UNADOPTED_FOREIGN};

/// How long one request goes on to further manifests, and when it is given up.
const PAGE_DURATION: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(45);

/// Goes through the manifests after the request's cursor, for a few seconds.
pub(super) async fn page(
    operator: &Operator,
    archive: &Archive,
    request: &AdoptRequest,
    actor: &str,
) -> Result<Adopted, ApiError> {
    let own = query(&operator.pool, async |conn| catalog::deployment(conn).await).await?;
    let deployment = request.deployment.unwrap_or(own);
    let mut adoption = Adoption {
        operator,
        archive,
        request,
        actor,
        deployment,
        own,
        found: Adopted::default(),
    };

    match timeout(TIMEOUT, adoption.run()).await {
        Ok(Ok(())) => Ok(adoption.found),
        Ok(Err(ArchiveError::Database(error))) => Err(error.into()),
        Ok(Err(error)) => Err(ApiError::Conflict(format!(
            "the archive can't be read: {error}"
        ))),
        Err(_) => Err(ApiError::Conflict(format!(
            "the archive has not answered within {} s: ask again",
            TIMEOUT.as_secs()
        ))),
    }
}

struct Adoption<'a> {
    operator: &'a Operator,
    archive: &'a Archive,
    request: &'a AdoptRequest,
    actor: &'a str,
    deployment: Uuid,
    own: Uuid,
    found: Adopted,
}

impl Adoption<'_> {
    async fn run(&mut self) -> Result<(), ArchiveError> {
        let bucket = self.archive.bucket();
        let deadline = Instant::now() + PAGE_DURATION;
        let mut listing = bucket.list("", self.request.cursor.as_deref());
        while let Some(listed) = listing.try_next().await? {
            if let Some(stem) = listed.name.strip_suffix(MANIFEST_SUFFIX) {
                match self
                    .examine(&listed.name, &format!("{stem}{OBJECT_SUFFIX}"))
                    .await
                {
                    Err(error) if affects_one_object(&error) => {
                        self.found.problems.push(error.to_string())
                    }
                    examined => examined?,
                }
            }

            if Instant::now() > deadline {
                self.found.next = Some(listed.name);
                break;
            }
        }
        Ok(())
    }

    async fn examine(&mut self, name: &str, object: &str) -> Result<(), ArchiveError> {
        let damaged = |why: &str| ArchiveError::Damaged {
            name: name.to_owned(),
            why: why.to_owned(),
        };
        if sql::is_listed(&mut *single(&self.operator.pool).await?, object).await? {
            return Ok(());
        }

        let Some(bytes) = self.archive.bucket().get(name).await? else {
            return Ok(());
        };
        let manifest = Manifest::parse(name, &bytes)?;
        let days = [manifest.contents.first_id, manifest.contents.last_id]
            .map(|id| stamped_at(id).map(|at| at.date_naive()));
        if manifest.object != object
            || !CLASSES.contains(&&*manifest.place.retention)
            || days != [Some(manifest.place.day); 2]
        {
            return Err(damaged("it does not describe its object"));
        }

        if manifest.deployment != self.deployment {
            if manifest.deployment != self.own
                && !self.found.other_deployments.contains(&manifest.deployment)
            {
                self.found.other_deployments.push(manifest.deployment);
            }
            return Ok(());
        }

        match manifest.authenticate(&self.operator.settings().configured.sealing) {
            Some(Ok(())) => {}
            Some(Err(hookgate_base::sealing::UnsealError::Altered)) => {
                return Err(damaged("it was altered"));
            }
            _ if self.request.trust_bucket => {}
            _ => {
                self.found.unsigned += 1;
                return Ok(());
            }
        }

        if !self.request.plan {
            self.adopt(&manifest).await?;
        }
        self.found.objects += 1;
        self.found.deliveries += i64::from(manifest.contents.deliveries);
        Ok(())
    }

    /// Transaction: the object, its source and its data keys commit together with the audit record.
    async fn adopt(&mut self, manifest: &Manifest) -> Result<(), ArchiveError> {
        let pool = &self.operator.pool;
        let url = self.archive.bucket().url().to_string();
        let Manifest {
            object: name,
            place,
            contents,
            ..
        } = manifest.clone();
        let mut object = Object {
            id: 0,
            url,
            name,
            place,
            contents,
        };

        // This compares the checksum, so that a damaged object never takes the place of a sound one.
        let mut records = self.archive.read(&object).await?;
        let Some(first) = run_blocking(move || records.next().transpose()).await? else {
            return Ok(());
        };

        let mut tx = begin(pool).await?;
        if !catalog::adopt(&mut tx, &object.url, manifest).await? {
            return Ok(());
        }
        object.id = sql::find_by_name(&mut tx, &object.name)
            .await?
            .ok_or(sqlx::Error::RowNotFound)?
            .id;
        sql::discard_superseded_versions(&mut tx, object.id).await?;
        rows::source(
            &mut tx,
            &object.place.source,
            &first.provider,
            first.tenant.as_deref(),
        )
        .await?;
        self.import_keys(&mut tx, manifest).await?;

        // This database has never had these deliveries' guards, or has lost them.
        restored::advance_horizon(
            &mut tx,
            Uuid::from_u128(object.contents.last_id.as_u128().saturating_add(1)),
        )
        .await?;

        // The next scan, which this brings forward, finds whatever is left.
        failing_steps::store(&mut tx, &[UNADOPTED, UNADOPTED_FOREIGN], &[]).await?;
        let detail =
            json!({ "deployment": manifest.deployment, "trust_bucket": self.request.trust_bucket });
        audit(&mut tx, self.actor, "archive.adopt", &object.name, &detail).await?;
        Ok(tx.commit().await?)
    }

    /// Stores the manifest's data keys under numbers of this database.
    async fn import_keys(
        &mut self,
        tx: &mut PgConnection,
        manifest: &Manifest,
    ) -> sqlx::Result<()> {
        let sealing = self.operator.settings().configured.sealing.clone();
        for key in manifest.data_keys.iter().cloned().map(DataKey::from) {
            // A key that can't be decrypted would keep gateways from starting.
            match key.reseal(&sealing) {
                Ok(_) => sql::import_key(tx, &key, manifest.place.day).await?,
                Err(why) => self.found.problems.push(format!(
                    "the payloads in {} may not open: {why}",
                    manifest.object
                )),
            }
        }
        Ok(())
    }
}
