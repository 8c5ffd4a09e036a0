//! Records events of the gateway itself, as deliveries of the source `hookgate`. No request can reach this source.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chrono::{DateTime, Utc};
use hookgate_config::builtin_source::{PROVIDER, SOURCE};
use hookgate_providers::{
    Headers, Provider, Request, Secret, Unsigned, Verdict, Verified, find, sign, verify,
};
use hookgate_store::sql::admin::incidents::SourceActivity;
use uuid::Uuid;

use crate::arrival::{Arrival, RawRequest, Verification};
use crate::observe::request_spans::Spans;
use crate::record::recorder::{NotDurable, Recorded};
use crate::rejected::log::UnquarantinedRequest;
use crate::rejected::misdirected::MisdirectedPath;
use crate::rejected::release::Receiving;
use crate::sources::source::SourceConfig;

impl Receiving {
    /// Lists the sources and templates of this process's file. Each comes with the time of its last event, and the ids
    /// under which the use of its secrets is recorded (see `secret_usage.rs`).
    pub fn heard(&self) -> Vec<SourceActivity> {
        let Some(ingest) = self.ingest.upgrade() else {
            return Vec::new();
        };
        let heard = |declared: &SourceConfig, usage_ids: &[i32]| {
            let at = declared.last_event_ms.load(Ordering::Relaxed);
            SourceActivity {
                source: declared.label.to_string(),
                at: DateTime::from_timestamp_millis(at).filter(|_| at > 0),
                max_silence: declared.max_silence,
                usage_ids: usage_ids.to_vec(),
            }
        };
        let (sources, templates) = (ingest.sources.all(), ingest.sources.templates());
        let sources = sources
            .iter()
            .map(|source| heard(&source.config, source.secrets.current().usage_ids()));
        sources
            .chain(templates.iter().map(|template| heard(template, &[])))
            .collect()
    }

    /// The sources and templates of this process's file that set `delivery_id`, each with its provider's rules.
    pub fn sources_with_own_delivery_id(&self) -> BTreeMap<String, Provider> {
        let Some(ingest) = self.ingest.upgrade() else {
            return BTreeMap::new();
        };
        let (sources, templates) = (ingest.sources.all(), ingest.sources.templates());
        let configs = sources.iter().map(|source| &source.config);
        configs
            .chain(templates.iter())
            .filter(|config| config.has_own_delivery_id)
            .map(|config| (config.label.to_string(), config.provider))
            .collect()
    }

    /// The requests that this process has refused since `since`, and did not quarantine.
    pub fn refused_and_not_kept(&self, since: DateTime<Utc>) -> Vec<UnquarantinedRequest> {
        self.ingest
            .upgrade()
            .map(|ingest| ingest.refusals.unquarantined_since(since))
            .unwrap_or_default()
    }

    /// The paths without a source to which this process has seen webhooks go.
    pub fn stray_paths(&self) -> Vec<MisdirectedPath> {
        self.ingest
            .upgrade()
            .map(|ingest| ingest.misdirected.list.all())
            .unwrap_or_default()
    }

    /// Records one of hookgate's own events in the same way as a webhook. If `id` was recorded before, the event is a
    /// duplicate.
    pub async fn report(&self, id: &str, body: &str) -> Result<Recorded, NotDurable> {
        let ingest = self.ingest.upgrade().ok_or(NotDurable::Failed)?;
        let stamp = ingest.clock.stamp();
        let provider = find(PROVIDER).unwrap_or(&Provider::DEFAULT);
        let (headers, verified) =
            signed(provider, id, body.as_bytes(), stamp.1.timestamp()).ok_or(NotDurable::Failed)?;
        let memory = ingest
            .limits
            .reserve_for(body.as_bytes())
            .map_err(|_| NotDurable::Busy)?;
        let raw = RawRequest::new("POST", "/", &headers, body.to_owned().into());
        let verification = Verification {
            provider,
            verified: &verified,
            secret: 0,
        };

        let arrival = Box::new(Arrival::new(stamp, SOURCE.into(), raw, verification));
        let mut spans = Spans::begin(ingest.tracer.as_ref(), &arrival, None);
        let recorded = ingest.intake.record_or_spool(arrival, memory).await;
        spans.recorded(&recorded);
        recorded
    }
}

/// Signs the event with a throwaway secret and then verifies it, because verification is the only way to get a
/// `Verified`.
fn signed(provider: &Provider, id: &str, body: &[u8], now: i64) -> Option<(Headers, Verified)> {
    let random = [Uuid::new_v4().into_bytes(), Uuid::new_v4().into_bytes()].concat();
    let secret = Secret::new(format!("whsec_{}", BASE64_STANDARD.encode(random))).ok()?;
    let mut headers: Headers = [("content-type", "application/json")].into_iter().collect();
    let unsigned = Unsigned {
        method: "POST",
        url: "",
        headers: &headers,
        body,
        id,
        now,
    };

    let added = sign(provider, &unsigned, &secret).ok()?;
    headers.extend(added.iter());
    let request = Request {
        method: "POST",
        url: "",
        headers: &headers,
        body,
    };

    match verify(provider, &request, &[secret], now) {
        Ok(Verdict::Delivery(verified)) => Some((headers, verified)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn built_in_event_has_its_id_and_type() {
        let provider = find(PROVIDER).unwrap();
        let (_, verified) = signed(
            provider,
            "incident_7",
            br#"{"type": "job.dead"}"#,
            1_764_540_800,
        )
        .unwrap();
        let event = &verified.events()[0];
        assert_eq!(
            (event.delivery_id.as_deref(), event.event_type.as_deref()),
            (Some("incident_7"), Some("job.dead"))
        );
    }
}
