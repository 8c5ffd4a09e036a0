//! `/archive`: lists the archive's days, restores them, and mends the catalog.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chrono::NaiveDate;
use hookgate_config::parse_duration;
use hookgate_store::sql::retention::partitions::stamped_at;
use uuid::Uuid;

use super::api::{
    AdoptRequest, Adopted, ArchivedDay, Date, DiscardRequest, Discarded, Restore, RestorePlan,
    RestoreRequest,
};
use super::sql::{self, Listing, Selection};
use super::{adopt, lookup, restore};
use crate::bulk::Started;
use crate::numbered::{self, Numbered};
use hookgate_api::confirmation::reason;
use hookgate_api::{
    AFTER, ApiError, BEFORE, Body, CURSOR, Caller, Json, JsonResult, LIMIT, Number, Operator,
    OperatorState, Page, Parameter, Parameters, Path, Role, Routes, SOURCE, cursor,
};
use hookgate_archive::Archive;

#[rustfmt::skip]
pub fn table(routes: Routes) -> Routes {
    routes
        .get("/archive", "Lists each source's archived days, newest first", DAYS, days)
        .get("/archive/restores", "Lists restores from the archive, newest first", &[LIMIT, CURSOR], numbered::list::<Restore>)
        .post(Role::Operate, "/archive/restores", "Restores a source's deliveries from the archive; supports a dry run", start)
        .get("/archive/restores/{id}", "Shows a restore, with its progress", &[], numbered::show::<Restore>)
        .post(Role::Operate, "/archive/restores/{id}/release", "Stops a restore, and lets the restored deliveries expire from Postgres", release)
        .post(Role::Admin, "/archive/discard", "Discards a damaged or missing archive object", discard)
        .post(Role::Admin, "/archive/adopt", "Adds existing objects in the bucket to this database's archive; supports a dry run", adopt)
}

const DAYS: &[Parameter] = &[
    SOURCE,
    Parameter::text(
        "id",
        "Return only the day that contains this delivery id, or this provider's event id if it is still on record",
    ),
    AFTER,
    BEFORE,
    LIMIT,
    CURSOR,
];

const DAY: u64 = 24 * 3600;
/// How long restored days stay, unless the request says so.
const KEEP: Duration = Duration::from_secs(7 * DAY);
const MAX_KEEP: Duration = Duration::from_secs(365 * DAY);

async fn days(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<ArchivedDay>> {
    let limit = parameters.limit()?;
    let from = parameters.bound("after")?.unwrap_or(Uuid::nil());
    let last = Uuid::from_u128(
        parameters
            .bound("before")?
            .unwrap_or(Uuid::max())
            .as_u128()
            .saturating_sub(1),
    );
    let day = |id| stamped_at(id).map_or(NaiveDate::MAX, |at| at.date_naive());
    let after = parameters
        .get("cursor")
        .map(|text| read_cursor(text).ok_or_else(cursor::invalid))
        .transpose()?;
    let objects = match parameters.get("id") {
        Some(id) => Some(
            lookup::objects_with(&operator, id)
                .await?
                .iter()
                .map(|object| object.id)
                .collect(),
        ),
        None => None,
    };

    let listing = Listing {
        source: parameters.get("source"),
        days: (day(from), day(last)),
        objects,
        after,
    };

    let items = sql::days(&mut *operator.read().await?, &listing, limit + 1).await?;
    Ok(Json(Page::cut(items, limit, |last| {
        BASE64_URL_SAFE_NO_PAD.encode(format!("{}/{}", last.day, last.source))
    })))
}

fn read_cursor(text: &str) -> Option<(Date, String)> {
    let text = String::from_utf8(BASE64_URL_SAFE_NO_PAD.decode(text).ok()?).ok()?;
    let (day, source) = text.split_once('/')?;
    Some((day.parse().ok()?, source.to_owned()))
}

fn archive_of(operator: &Operator) -> Result<Archive, ApiError> {
    let missing = || {
        ApiError::Conflict(
            "this gateway has no archive: set `archive.url`, or ask a gateway that has it"
                .to_owned(),
        )
    };
    Ok(operator
        .settings()
        .configured
        .archive
        .clone()
        .ok_or_else(missing)?
        .guarded_by(&operator.receiving.stores))
}

impl RestoreRequest {
    fn selection(&self) -> Result<Selection, ApiError> {
        let last_day = self.to.unwrap_or(self.from);
        if last_day < self.from {
            return Err(ApiError::invalid("to must not be before from"));
        }
        let keep = self.keep.as_deref().map_or(Ok(KEEP), parse_duration);
        let keep =
            keep.map_err(|why| ApiError::Invalid(format!("keep: {}", why.escape_debug())))?;
        if keep.as_secs() == 0 || keep > MAX_KEEP {
            return Err(ApiError::invalid("keep must be from 1s to 365d"));
        }
        Ok(Selection {
            source: self.source.clone(),
            first_day: self.from,
            last_day,
            keep_seconds: keep.as_secs() as i64,
        })
    }
}

async fn start(
    operator: OperatorState,
    caller: Caller,
    Body(asked): Body<RestoreRequest>,
) -> Result<Started<RestorePlan, Restore>, ApiError> {
    let selection = asked.selection()?;
    let reason = reason(asked.reason.as_deref())?;
    archive_of(&operator)?;
    if asked.plan {
        return restore::plan(&mut *operator.read().await?, &selection)
            .await
            .map(Started::Planned);
    }
    restore::start(&operator.pool, &selection, (&caller.name, reason)).await
}

async fn release(
    operator: OperatorState,
    caller: Caller,
    Path(Number(id)): Path<Number>,
) -> JsonResult<Restore> {
    restore::release(&operator.pool, id, &caller.name)
        .await?
        .map(Json)
        .ok_or(Restore::NOT_FOUND)
}

async fn discard(
    operator: OperatorState,
    caller: Caller,
    Body(asked): Body<DiscardRequest>,
) -> JsonResult<Discarded> {
    super::discard(
        &operator.pool,
        &archive_of(&operator)?,
        &asked.object,
        &caller.name,
    )
    .await
    .map(Json)
}

async fn adopt(
    operator: OperatorState,
    caller: Caller,
    Body(asked): Body<AdoptRequest>,
) -> JsonResult<Adopted> {
    adopt::page(&operator, &archive_of(&operator)?, &asked, &caller.name)
        .await
        .map(Json)
}
