//! Selects the deliveries of a bulk replay, an erasure or a legal hold: the filter of a request, its checks, and its
//! options on the command line.

use std::time::{Duration, Instant};

use chrono::TimeDelta;
use hookgate_config::parse_duration;
use hookgate_receive::stored_keys;
use hookgate_store::hashes::{NO_KEY, storable_key};
use hookgate_store::sql::partitions::{first_id_at, now};
use hookgate_store::sql::scope::{self, Scope};
use hookgate_store::sql::search::like;
use hookgate_store::sql::search::scan::{Range, just_before};
use hookgate_store::sql::tenants;
use schemars::JsonSchema;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use sqlx::PgConnection;
use uuid::Uuid;

use super::deliveries::api::DeliveryState;
use crate::api::{ApiError, Operator, bound};
use crate::terminal::format::ago;

/// The time limit for counting the deliveries that a filter selects, and for reading their keys.
pub(super) const COUNTING: Duration = Duration::from_secs(20);
const MOST_IDS: usize = 1_000;

/// Selects deliveries.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub(super) struct DeliveryFilter {
    /// The name of a source or an endpoint, or of a template for all of its endpoints.
    pub(super) source: Option<String>,
    /// Selects the deliveries of this tenant's endpoints and sources.
    // Left out if unset, because the previous release refuses a stored filter that has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) tenant: Option<String>,
    /// An event type; `*` matches any characters.
    pub(super) event: Option<String>,
    /// Selects deliveries that this handler received. If `state` is set too, it applies to this handler's jobs.
    pub(super) handler: Option<String>,
    pub(super) state: Option<DeliveryState>,
    /// The start of the range (inclusive), as a time or a delivery id.
    pub(super) after: Option<String>,
    /// The end of the range (exclusive), as a time or a delivery id.
    pub(super) before: Option<String>,
    pub(super) ordering_key: Option<String>,
    /// Selects deliveries by id. The list must have 1 to 1,000 entries.
    #[serde(deserialize_with = "ids")]
    pub(super) ids: Option<Vec<Uuid>>,
}

/// Parses a list of delivery ids. The error message quotes the invalid id.
fn ids<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Vec<Uuid>>, D::Error> {
    let id = |text: String| {
        Uuid::parse_str(&text).map_err(|_| D::Error::custom(format!("'{}' is not a delivery id", text.escape_debug())))
    };
    Option::<Vec<String>>::deserialize(input)?.map(|ids| ids.into_iter().map(id).collect()).transpose()
}

impl DeliveryFilter {
    pub(super) fn check_ids(&self) -> Result<(), ApiError> {
        if self.ids.as_ref().is_some_and(|ids| !(1..=MOST_IDS).contains(&ids.len())) {
            return Err(ApiError::Invalid(format!("filter.ids must have 1 to {MOST_IDS} delivery ids")));
        }
        Ok(())
    }

    /// Resolves the name in `source`. With `tenant`, another tenant's source is refused like an unknown one.
    pub(super) async fn source_id(&self, conn: &mut PgConnection) -> Result<Option<i32>, ApiError> {
        let Some(name) = &self.source else { return Ok(None) };
        let whose = if self.tenant.is_some() { " of this tenant" } else { "" };
        let unknown = || format!("filter.source: no source{whose} has this name: '{}'", name.escape_debug());
        scope::source_id(conn, name, self.tenant.as_deref())
            .await?
            .map(Some)
            .ok_or_else(|| ApiError::Invalid(unknown()))
    }

    /// Converts the time range to a range of delivery ids. Only ids below `end` are included.
    ///
    /// Every filter passes through here, so this also refuses empty values.
    pub(super) fn range(&self, end: Uuid) -> Result<Range, ApiError> {
        let values = [
            ("source", &self.source),
            ("tenant", &self.tenant),
            ("event", &self.event),
            ("handler", &self.handler),
            ("after", &self.after),
            ("before", &self.before),
            ("ordering_key", &self.ordering_key),
        ];
        if let Some((name, _)) = values.iter().find(|(_, value)| value.as_deref() == Some("")) {
            return Err(ApiError::Invalid(format!("filter.{name} is empty: give it a value, or leave it out")));
        }
        let from = self.after.as_deref().map(|text| bound("filter.after", text)).transpose()?;
        let below = self.before.as_deref().map(|text| bound("filter.before", text)).transpose()?;
        let last = just_before(below.map_or(end, |id| id.min(end)));
        Ok(Range { after: from.map_or(Uuid::nil(), just_before), last })
    }

    /// Converts the filter of an erasure or a legal hold to a `Scope`, which includes only deliveries with an id below
    /// `end`.
    pub(super) async fn scope(&self, conn: &mut PgConnection, end: Uuid) -> Result<Scope, ApiError> {
        let invalid = |text: &str| Err(ApiError::invalid(text));
        if *self == Self::default() {
            return invalid("filter: select deliveries by source, tenant, event, after, before, ordering_key or ids");
        }
        if self.handler.is_some() || self.state.is_some() {
            return invalid("filter: handler and state select jobs, not deliveries: leave them out");
        }
        self.check_ids()?;
        let source = self.source_id(conn).await?;
        let mut range = self.range(end)?;
        if let Some(ids) = &self.ids {
            // Narrow the search to the range between the smallest and the largest given id.
            range.after = range.after.max(ids.iter().min().copied().map(just_before).unwrap_or_default());
            range.last = range.last.min(ids.iter().max().copied().unwrap_or_default());
        }
        refuse_renamed(conn, self.tenant.as_deref()).await?;
        Ok(Scope {
            source,
            event: self.event.as_deref().map(like),
            ordering_key: stored_key(self.ordering_key.as_deref())?,
            ids: self.ids.clone(),
            after: range.after,
            last: range.last,
            tenant: self.tenant.clone(),
        })
    }
}

/// Returns an id above those of all deliveries that have arrived by now.
pub(super) async fn end_of_arrived(conn: &mut PgConnection) -> sqlx::Result<Uuid> {
    Ok(first_id_at(now(conn).await?.checked_add_signed(TimeDelta::milliseconds(1)).unwrap_or_default()))
}

/// Converts the ordering key of a filter to its stored form.
pub(super) fn stored_key(key: Option<&str>) -> Result<Option<String>, ApiError> {
    if key == Some(NO_KEY) {
        return Err(ApiError::Invalid(format!(
            "\"{NO_KEY}\" is not an ordering key, but the lane of events without one: select them by source, event or id"
        )));
    }
    Ok(key.map(storable_key))
}

/// Before a selection by tenant, reads the tenants of the requests from before a change of `tenant_from`. The caller must hold
/// no connection.
pub(super) async fn read_tenants(operator: &Operator, tenant: Option<&str>) -> Result<(), ApiError> {
    if tenant.is_none() {
        return Ok(());
    }
    let Some(changed_at) = tenants::changed_at(&mut *operator.read().await?).await? else { return Ok(()) };
    let settings = operator.settings();
    let provider_of = |source: &str| settings.configured.provider_of(source);
    stored_keys::read_refusals(&operator.pool, &operator.data_keys, None, provider_of).await?;
    read_keys(operator, Range { after: Uuid::nil(), last: hookgate_store::sql::partitions::first_id_at(changed_at) })
        .await
}

/// Refuses a value that `tenant_from` would have given another name, because it would select nothing.
pub(super) async fn refuse_renamed(conn: &mut PgConnection, value: Option<&str>) -> Result<(), ApiError> {
    match value.map(hookgate_store::tenant::name).filter(|name| Some(name.as_str()) != value) {
        Some(name) if tenants::are_read(conn).await? => {
            Err(ApiError::Invalid(format!("tenant: events with this value have the tenant {name}, so use that name")))
        }
        _ => Ok(()),
    }
}

/// Reads the missing keys of the deliveries in a range. The caller must hold no connection.
pub(super) async fn read_keys(operator: &Operator, range: Range) -> Result<(), ApiError> {
    if stored_keys::read_range(&operator.pool, &operator.data_keys, (range, None), Instant::now() + COUNTING).await? {
        return Ok(());
    }
    Err(ApiError::invalid(
        "the handlers' ordering keys of older deliveries could not all be read in 20 s: ask again to continue",
    ))
}

/// The options that every command with a [`DeliveryFilter`] has.
#[derive(Debug, clap::Args)]
pub(super) struct FilterArgs {
    /// Deliveries of this source or endpoint, or of all endpoints of this template
    #[arg(long)]
    source: Option<String>,
    /// Deliveries of this tenant
    #[arg(long)]
    tenant: Option<String>,
    /// Event types that match this pattern, such as "invoice.*"
    #[arg(long)]
    event: Option<String>,
    /// Deliveries received within this period before now, such as 30m, 1h or 2d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "after")]
    since: Option<Duration>,
    /// Deliveries received from this time on (2026-01-31T12:00:00Z, or a delivery's id)
    #[arg(long, value_name = "TIME")]
    after: Option<String>,
    /// Deliveries received before this time
    #[arg(long, value_name = "TIME")]
    before: Option<String>,
    /// Deliveries with exactly this ordering key, the source's or a handler's own
    #[arg(long, value_name = "KEY")]
    key: Option<String>,
}

impl FilterArgs {
    /// `start` converts the duration of `--since` to a time.
    pub(super) fn filter(&self, start: impl FnOnce(Duration) -> Option<String>) -> DeliveryFilter {
        DeliveryFilter {
            source: self.source.clone(),
            tenant: self.tenant.clone(),
            event: self.event.clone(),
            after: self.since.and_then(start).or_else(|| self.after.clone()),
            before: self.before.clone(),
            ordering_key: self.key.clone(),
            ..DeliveryFilter::default()
        }
    }
}

/// The options that choose the deliveries of an erasure or a legal hold. At least one is required.
#[derive(Debug, clap::Args)]
#[command(group(
    clap::ArgGroup::new("which")
        .required(true)
        .multiple(true)
        .args(["source", "tenant", "event", "since", "after", "before", "key", "ids"])
))]
pub(super) struct ScopeArgs {
    #[command(flatten)]
    filter: FilterArgs,
    /// The delivery with this id; may be given several times
    #[arg(long = "id", value_name = "ID", value_parser = delivery_id)]
    ids: Vec<Uuid>,
}

fn delivery_id(text: &str) -> Result<Uuid, &'static str> {
    Uuid::parse_str(text).map_err(|_| {
        "write hookgate's id of the delivery, not the provider's: `hookgate deliveries list --id PROVIDER_ID` shows it"
    })
}

impl ScopeArgs {
    /// A replay rounds `--since` down to the minute, but this filter does not. Rounding would select extra deliveries,
    /// and erased content can't be restored.
    pub(super) fn filter(&self) -> DeliveryFilter {
        DeliveryFilter { ids: (!self.ids.is_empty()).then(|| self.ids.clone()), ..self.filter.filter(ago) }
    }
}
