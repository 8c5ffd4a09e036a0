//! Declares the options of a `[[forward]]` that are validated together, and builds a [`Forward`] from them. The other
//! options are in `ForwardSettings`.

use std::collections::BTreeMap;

use hookgate_base::condition::{Filter, Pattern, When};

use super::address::{Address, WrittenTo};
use super::aws::or_queue;
use super::signing::WrittenSigning;
use super::{
    Bundles, Connection, Forward, NATS_EXAMPLE, Permanent, Repeats, Rules, StaticHeader, header,
    shown,
};
use crate::aws::hosts::emulator_advice;
use crate::declare::{Reader, Table, options};
use crate::secret::{SecretLocation, WrittenSecret};
use crate::validators::refuse_if;
use crate::values::source_pattern::SourcePattern;
use crate::{HandlerPolicy, Name, SourceSettings};

options! {
    /// A forward as it is written. New options go into `ForwardSettings`.
    pub(super) struct WrittenForward {
        /// The handler's name. To change it, see `former_name`.
        #[option(example = "billing")]
        name: Name,
        /// The name of a source, a pattern that matches several, or a list such as `["stripe", "shop-*"]`. `"@outbox"`
        /// subscribes to the messages that handlers and applications publish, and `"hookgate"` to the gateway's own
        /// events. These two are never matched by a wildcard, and can't be part of a list.
        #[option(example = "stripe")]
        from: Pattern as SourcePattern,
        /// The event types to subscribe to. If a type has two parts, like GitHub's `pull_request.opened`, the first
        /// part alone matches all types that begin with it.
        #[option(default = ["*"], example = ["invoice.*", "customer.subscription.*"], require = some_event, inherited)]
        events: Vec<Pattern>,
        /// The destination's URL. Its scheme selects the [kind](../handle/queues.md): `http`, `https`, `postgres`,
        /// `sqs`, `amqp`, `amqps`, `kafka`, `kafka+tls`, `redis`, `rediss`, `nats`, or `tls` for NATS. For a broker,
        /// you can give several servers, separated by commas or as a list. Required, unless the forward has a
        /// `command`. The URL can be written as a secret. For HTTP, its path and query are then shown as `***`. For a
        /// broker or a database, it may then contain credentials.
        #[option(example = "https://billing.internal/hooks/stripe")]
        to: Option<WrittenTo>,
        /// Required for NATS: the subject, which must belong to a JetStream stream. `{event}` and `{source}` are
        /// replaced with the event's type and the name of its source.
        #[option(example = "hooks.{event}", only = ["nats"], apart = NATS_EXAMPLE)]
        subject: Option<String>,
        /// Headers added to every request. Write credentials as secrets.
        #[option(default = {}, example = { "x-team" = "billing", "x-api-key" = { env = "BILLING_KEY" } })]
        headers: BTreeMap<String, WrittenSecret>,
        /// Credentials for the destination: `{ bearer = SECRET }` or `{ basic = { user = "…", password = SECRET } }`.
        /// If `user` is a secret too, `password` is optional.
        /// For HTTP, they replace the sender's `authorization` header. For a broker, they are the login.
        #[option(example = { bearer = { env = "BILLING_TOKEN" } })]
        auth: Option<StaticHeader>,
        /// Whether the destination has a circuit breaker: see `[breaker]`. Without one, jobs follow their retry
        /// delays even during an outage.
        #[option(default = true, inherited)]
        breaker: bool,
        /// Response statuses after which a job is not retried. It becomes dead immediately, and you can replay it.
        /// Write a list, or `"4xx"`. 408, 425, 429 and 5xx are temporary and are always retried. For an API command,
        /// `"4xx"` does not include 401. The list is empty by default, because a faulty deploy may return 404 or 422
        /// for valid events until it is fixed. For an HTTP forward that takes a `[[tool]]`'s calls and has no other
        /// source, the default is `"4xx"`.
        #[option(default = [], example = [400, 410, 422], inherited)]
        permanent: Permanent,
        /// A filter: conditions that an event must meet in addition to `events`. All conditions in the list must match.
        /// A condition tests the `event` type (a pattern or a list of patterns), a `header`, a `form` field, a `query`
        /// parameter or a `json` pointer. If the provider sends batches, the pointer is relative to each event. Except
        /// for `event`, add an operator: `equals`, `in`, `prefix`, `exists`, `above` or `below`. The last two compare
        /// numbers, including numbers sent as strings. `json` also supports `null`. Combine conditions with
        /// `{ not = … }`, `{ any = […] }` and `{ all = […] }`, up to 64 conditions and 8 levels. Events that do not
        /// match are recorded as `filtered`, and can be replayed.
        #[option(example = [{ json = "/data/object/currency", in = ["eur", "usd"] }, { not = { event = "*.updated" } }])]
        when: Option<When>,
        /// Whether to relay the destination's 2xx response (status, content type and body, up to 256 kB) to the sender.
        /// The response must come within the source's `respond_within`. Events that need it are not ordered. At
        /// most one handler may respond to an event. It works for HTTP and for a `command`, whose standard output is
        /// the response. The caller of an `api` source gets the response unless it sends a `Prefer` header.
        #[option(default = false, only = ["http", "command"])]
        respond: bool,
    }
    includes {
        signing: WrittenSigning,
        connection: Connection,
        repeats: Repeats,
        policy: HandlerPolicy,
    }
}

fn some_event(events: &[Pattern]) -> Result<(), String> {
    refuse_if(
        events.is_empty(),
        "is empty, so nothing is forwarded: write [\"*\"] for everything",
    )
}

impl WrittenForward {
    /// Validates the options together, and builds the forward. With `sign = "provider"`, the `sources` that match
    /// `from` determine the signature scheme.
    pub(super) fn resolve(
        self,
        table: &Table<'_>,
        sources: &BTreeMap<Name, SourceSettings>,
        Reader {
            keyring, errors, ..
        }: &mut Reader<'_>,
    ) -> Option<(Forward, &'static Rules)> {
        let prefix = &table.path;
        let (written, implied) = match (self.to, Rules::implied(table)) {
            (Some(_), Some((_, option))) => {
                errors.push(format!(
                    "`{prefix}.to` and `{prefix}.{option}` both name a destination: remove one of the two"
                ));
                return None;
            }
            (None, Some((rules, _))) => {
                let place =
                    SecretLocation::Literal(format!("{}://local", rules.schemes.first()?).into());
                (vec![WrittenSecret { name: None, place }], Some(rules))
            }
            (to, None) => (to?.0, None),
        };
        let is_overridden = shown::is_overridden(&self.name, keyring.env);
        let to_is_secret = is_overridden
            || written
                .iter()
                .any(|it| !matches!(it.place, SecretLocation::Literal(_)));
        let texts = written.into_iter().map(|it| {
            keyring
                .fetch_any(&table.key("to"), it)
                .map(|to| or_queue(to, table))
        });
        let texts = errors.take(texts.collect::<Result<Vec<_>, _>>())?;
        let rules = match (implied, texts.first()) {
            (None, Some(first)) => errors.take(Rules::for_address(prefix, first.expose()))?,
            (implied, _) => implied.unwrap_or(Rules::DEFAULT),
        };
        let mut address = errors.take(Address::read(prefix, &texts, is_overridden, rules, keyring));
        let login = address.as_mut().and_then(|address| address.login.take());
        if login.is_some() && self.auth.is_some() {
            errors.push(format!(
                "`{prefix}.auth` and `{prefix}.to` both hold credentials: remove one of the two"
            ));
        }
        errors.take(
            table
                .set_options()
                .try_for_each(|option| rules.permit(prefix, option)),
        );
        errors.take(self.repeats.check(table));
        // Whether `sign = "none"` is written, rather than implied by a script or the kind of destination.
        let is_unsigned = self.signing.is_none();
        let signing = match rules.is_http() {
            false => self.signing.optional(prefix, errors),
            true if table.entry("transform").is_some() && table.entry("sign").is_none() => {
                self.signing.for_a_script()
            }
            true => self.signing,
        };
        let signing = signing.resolve(prefix, &self.from, sources, keyring, errors);
        // A queue needs no signature, so the error about that would mislead.
        if signing.is_none()
            && let Some(advice) = texts.first().and_then(|to| emulator_advice(to.expose()))
        {
            errors.push(format!("`{prefix}.to` {advice}"));
        }
        let has_case = |name: &&String| !rules.is_http() && name.contains(char::is_uppercase);
        let spellings = self.headers.keys().filter(has_case).cloned().collect();
        let headers: Vec<StaticHeader> = self
            .headers
            .into_iter()
            .filter_map(|(name, value)| errors.take(header(prefix, &name, value, keyring)))
            .collect();
        if self.auth.is_some()
            && headers
                .iter()
                .any(|header| header.name == http::header::AUTHORIZATION)
        {
            errors.push(format!(
                "`{prefix}.auth` and `{prefix}.headers.authorization` both set the credentials: remove one of the two"
            ));
        }
        if let (Some(_), Some(address)) = (table.entry("tls"), &address) {
            errors.take(rules.permit_tls(prefix, address.first.scheme()));
        }
        if signing
            .iter()
            .any(|signing| !signing.overwritten_headers(self.auth.as_slice()).is_empty())
        {
            errors.push(format!(
                "`{prefix}.auth` is a header that `{prefix}.sign` = \"provider\" writes itself: remove one of the two"
            ));
        }
        for name in signing
            .iter()
            .flat_map(|signing| signing.overwritten_headers(&headers))
        {
            errors.push(format!(
                "`{prefix}.headers.{name}` is a header that `{prefix}.sign` = \"provider\" writes itself: remove one of the \
                 two"
            ));
        }
        let when = self.when.map(|When(conditions)| conditions);
        if let Some(conditions) = &when {
            errors.take(Filter::new(&table.key("when"), conditions));
        }
        let address = address?;
        let server_name = super::transport::server_name(table);
        let signing = signing?;
        if server_name.is_some() && rules.form == super::Form::Own {
            errors.push(format!("`{prefix}.tls.server_name` is not for a table: write that name as the host in `{prefix}.to`, and the address in its `hostaddr`"));
        }
        let policy = self.policy;
        let bundles = Bundles::choose(
            is_unsigned,
            self.respond,
            &policy,
            &self.from.among(sources),
        );
        let forward = Forward {
            name: self.name,
            from: self.from,
            events: self.events,
            to: address.first,
            to_is_secret,
            subject: self.subject,
            signing,
            headers,
            breaker: self.breaker,
            auth: self.auth.or(login),
            connection: self.connection,
            permanent: self.permanent,
            when: when.unwrap_or_default(),
            respond: self.respond,
            repeats: self.repeats,
            policy,
            servers: if address.servers.len() > 1 {
                address.servers
            } else {
                Vec::new()
            },
            written_to: address.written,
            server_name,
            spellings,
            source_apis: BTreeMap::new(),
            bundles,
        };
        Some((forward, rules))
    }
}
