//! A proxied request as its key sees it, and the ids that follow from it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hookgate_base::sealing::{DataKeys, TooLarge};
use hookgate_idempotency::contract::key_id;
use http::Method;
use uuid::Uuid;

use super::stored::{self, Shown};
use crate::sql::proxy_keys::{Attempt, Claim, seconds};

/// A changing request, and the settings of its route. `Debug` is not implemented, because it holds credentials.
#[derive(Clone)]
pub struct Request {
    /// The proxy's name. Each proxy has one namespace of keys, whatever its routes are called.
    pub proxy: String,
    pub route: Option<String>,
    /// A hash of the caller's credentials. Only a hash of it is stored.
    pub caller: String,
    pub key: String,
    /// Whether the caller can't choose the key. A corrected request may then take it from one that the API refused.
    pub is_derived: bool,
    /// An approval covers every request with this fingerprint, so it must cover the method, the target and the body.
    pub fingerprint: [u8; 16],
    pub method: Method,
    /// The path and the query, as they were sent.
    pub target: String,
    /// The caller's credentials, in each form in which a response may quote them. They are cut out of what is
    /// stored, and a replay gets those of its own caller.
    pub credentials: Arc<[Vec<u8>]>,
    /// Those that are cut out of the request that a person is shown.
    pub secrets: Vec<Vec<u8>>,
    /// For the log.
    pub credential_names: String,
    /// Whether the API gets the downstream key.
    pub passes_key: bool,
    /// How long the attempt owns the key: longer than a lookup and the request together may take.
    pub lease: Duration,
    /// How long to wait while another request with the key is running.
    pub wait: Duration,
    /// How long to wait while the request is held.
    pub wait_for_approval: Duration,
    /// The body to show to a person, if the request needs approval before its first attempt.
    pub hold: Option<Bytes>,
    /// How long a held or uncertain request waits for a person, before it is rejected. `None` is for ever.
    pub hold_for: Option<Duration>,
    pub resend: Resend,
    /// Whether an uncertain key that `resend` does not cover is found as a doubt.
    pub has_lookup: bool,
    /// Whether to refuse a request that another caller has sent under the same key, as after a token's renewal.
    pub guard_twins: bool,
}

/// When a request that may have taken effect is safe to send again, under the same downstream key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resend {
    Never,
    /// For this long after the first attempt began.
    Within(Duration),
    Always,
}

impl Request {
    /// The id of the request's row in `proxy_keys`.
    pub fn id(&self) -> Uuid {
        key_id(&self.caller, &self.proxy, &self.key)
    }

    pub(super) fn claim(&self, keys: &DataKeys) -> Result<Claim, TooLarge> {
        let id = self.id();
        let content = hex::encode(self.fingerprint);
        let attempt = Attempt { key: id, owner: Uuid::new_v4() };
        let shown = |body: &Bytes| stored::seal(keys, id, &stored::masked(body, &self.secrets));
        // Callers choose equal keys by chance. A derived key names the thing itself, whatever else the request says.
        let twin = key_id(if self.is_derived { "derived" } else { &content }, &self.proxy, &self.key);
        Ok(Claim {
            attempt,
            fingerprint: self.fingerprint,
            lease: seconds(self.lease),
            memory: seconds(match self.resend {
                Resend::Never => Duration::ZERO,
                Resend::Within(time) => time,
                Resend::Always => Duration::MAX,
            }),
            proxy: self.proxy.clone(),
            route: self.route.clone(),
            request: Shown::of(self).sealed(keys, id),
            // It is derived, so that it is the same after a restored backup has lost the row.
            downstream: key_id(&id.to_string(), "downstream", &content),
            twin: self.guard_twins.then_some(twin),
            looks_up: self.has_lookup,
            hold_for: self.hold_for.map(seconds),
            body: self.hold.as_ref().map(shown).transpose()?,
            is_derived: self.is_derived,
        })
    }
}
