//! A proxied request as its key sees it, and the ids that follow from it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hookgate_base::sealing::{DataKeys, TooLarge};
use hookgate_idempotency::contract::key_id;
use http::Method;
use uuid::Uuid;

use super::stored::{self, Shown};
use crate::caller::unknown::UnknownHeaders;
use crate::sql::proxy_keys::{Claim, seconds};

/// A changing request, and the settings of its route. `Debug` is not implemented, because it holds credentials.
#[derive(Clone)]
pub struct Request {
    /// The proxy's name. Each proxy has one namespace of keys, whatever its routes are called.
    pub proxy: String,
    pub route: Option<String>,
    /// A hash of the caller's credentials. Only a hash of it is stored.
    pub caller: String,
    /// That hash and the `credentials` as earlier releases had them, which counted every cookie.
    pub former: (String, Arc<[Vec<u8>]>),
    /// What says whom the request is for, and outlasts a token. It may be empty.
    pub account: String,
    /// The caller, for a person.
    pub description: String,
    /// With `operation`, the scope of the key. Each may be empty.
    pub host: String,
    pub operation: String,
    /// All else that may choose a shop or an account. Where it differs, it is unclear whether two callers are one.
    pub context: String,
    /// `None` if `credentials` says what tells callers apart.
    pub unknown: Option<UnknownHeaders>,
    /// The credentials as a renewal leaves them, if they show that. An approval passes only to the same holder.
    pub holder: Option<String>,
    /// A hash of the credentials that a session leaves alone. It is empty without any, and `None` if the user lists them.
    pub anchor: Option<String>,
    /// Whether other credentials may be the same caller's.
    pub rotates: bool,
    /// Whether one of the credentials is of a kind that expires, such as a bearer token or a cookie.
    pub has_token: bool,
    pub key: String,
    /// Whether the caller can't choose the key. A corrected request may then take it from one that the API refused.
    pub is_derived: bool,
    /// An approval covers every request with this fingerprint, so it must cover the method, the target and the body.
    pub fingerprint: [u8; 16],
    pub method: Method,
    /// The path and the query, as they were sent.
    pub target: String,
    /// The caller's credentials, in each form in which a response may quote them. A replay gets those of its own
    /// caller.
    pub credentials: Arc<[Vec<u8>]>,
    /// Those that are cut out of the stored response, in the same places.
    pub cut: Arc<[Vec<u8>]>,
    /// Those that are cut out of the request that a person is shown.
    pub secrets: Vec<Vec<u8>>,
    /// For the log.
    pub credential_names: String,
    /// Whether the API gets the downstream key.
    pub passes_key: bool,
    /// The options that say where.
    pub passed_as: String,
    /// How long the attempt owns the key: longer than a lookup and the request together may take.
    pub lease: Duration,
    /// How long to wait while another request with the key is running.
    pub wait: Duration,
    /// How long to wait while the request is held.
    pub wait_for_approval: Duration,
    /// The body, to show to a person.
    pub content: Bytes,
    /// Whether the request needs approval before its first attempt.
    pub is_held: bool,
    /// How long the key is kept once it is finished, if not for `retention.receipts`.
    pub keep_for: Option<Duration>,
    /// How long a held or uncertain request waits for a person, before it is rejected. `None` is for ever.
    pub hold_for: Option<Duration>,
    pub resend: Resend,
    /// Whether an uncertain key that `resend` does not cover is found as a doubt.
    pub has_lookup: bool,
}

/// What the rows of a key have in common, whoever sent it.
pub fn name(proxy: &str, key: &str) -> Uuid {
    key_id("name", proxy, key)
}

pub(super) fn scope(operation: &str) -> Uuid {
    key_id("scope", "", operation)
}

/// What earlier releases knew a derived key by, whoever sent it.
pub fn derived_twin(proxy: &str, key: &str) -> Uuid {
    key_id("derived", proxy, key)
}

/// When a request that may have taken effect is safe to send again, under the same downstream key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resend {
    Never,
    /// For this long after the first attempt began.
    Within(Duration),
    Always,
}

/// How long a caller gets to resolve an uncertain request by retrying it, before operators are alerted.
const MAX_RETRY_WINDOW: Duration = Duration::from_secs(5 * 60);

impl Request {
    /// How long after the first attempt a retry is expected to resolve the request. `None` if only an operator can.
    pub(super) fn retry_window(&self) -> Option<Duration> {
        match self.resend {
            _ if self.has_lookup => Some(MAX_RETRY_WINDOW),
            Resend::Always => Some(MAX_RETRY_WINDOW),
            Resend::Within(key_ttl) => Some(key_ttl.min(MAX_RETRY_WINDOW)),
            Resend::Never => None,
        }
    }

    /// The id of the request's row in `proxy_keys`, unless another host or operation has taken that.
    pub fn id(&self) -> Uuid {
        key_id(&self.former.0, &self.proxy, &self.key)
    }

    /// What identifies the caller when the key has been used with other credentials. `None` if nothing does.
    fn anchor(&self, is_random: bool) -> Option<&String> {
        if !self.rotates {
            return self
                .anchor
                .as_ref()
                .filter(|anchor| is_random || !anchor.is_empty());
        }
        // A refreshed token is far more likely than two callers who chose the same random key.
        if is_random && self.has_token {
            return None;
        }
        let lasting = self.anchor.as_ref().filter(|anchor| !anchor.is_empty());
        Some(lasting.or(self.holder.as_ref()).unwrap_or(&self.caller))
    }

    pub(super) fn claim(
        &self,
        keys: &DataKeys,
        guards_seen: Option<Uuid>,
    ) -> Result<Claim, TooLarge> {
        let id = self.id();
        let content = hex::encode(self.fingerprint);
        let own = key_id(&self.caller, &self.proxy, &self.key);
        let scope = scope(&self.operation);
        let context = key_id("context", &self.proxy, &self.context);
        let hashed =
            |kind: &str, text: &str| (!text.is_empty()).then(|| key_id(kind, &self.proxy, text));
        let lasting = self
            .holder
            .as_ref()
            .map_or(own, |holder| key_id(holder, &self.proxy, &self.key));
        let at_host = if self.host.is_empty() {
            lasting
        } else {
            key_id(&lasting.to_string(), "host", &self.host)
        };
        let twin = if self.is_derived {
            derived_twin(&self.proxy, &self.key)
        } else {
            key_id(&content, &self.proxy, &self.key)
        };
        let body = self
            .is_held
            .then(|| stored::seal(keys, id, &stored::masked(&self.content, &self.secrets)));
        let is_random = !self.is_derived && looks_random(&self.key);
        Ok(Claim {
            id,
            spare: key_id(&own.to_string(), &context.to_string(), &scope.to_string()),
            name: name(&self.proxy, &self.key),
            scope,
            caller: own,
            host: hashed("host", &self.host),
            context,
            account: hashed("account", &self.account),
            holder: self
                .holder
                .as_ref()
                .and_then(|holder| hashed("holder", holder)),
            rotates: self.rotates,
            guards_seen,
            passed_as: hashed("passed", &self.passed_as),
            is_random,
            headers: self
                .unknown
                .as_ref()
                .filter(|_| !is_random)
                .map(UnknownHeaders::stored),
            anchor: self
                .anchor(is_random)
                .map(|anchor| key_id(anchor, &self.proxy, &self.key)),
            owner: Uuid::new_v4(),
            keep_for: self.keep_for.map(seconds),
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
            downstream: key_id(&at_host.to_string(), "downstream", &content),
            twin: self.rotates.then_some(twin),
            looks_up: self.has_lookup,
            hold_for: self.hold_for.map(seconds),
            body: body.transpose()?,
            is_derived: self.is_derived,
        })
    }
}

/// Whether two callers would not choose this key by chance: it is a UUID, or changes between digits, small and capital
/// letters more often than `Invoice-2026-1001` does.
fn looks_random(key: &str) -> bool {
    let letters = key.bytes().filter(u8::is_ascii_alphanumeric);
    let kinds: Vec<_> = letters
        .map(|byte| (byte.is_ascii_digit(), byte.is_ascii_uppercase()))
        .collect();
    Uuid::try_parse(key).is_ok()
        || kinds.len() >= 20 && kinds.windows(2).filter(|two| two[0] != two[1]).count() >= 8
}
