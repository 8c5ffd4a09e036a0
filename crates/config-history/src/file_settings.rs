//! Extracts the settings that processes must agree on from a configuration file: sources, handlers, proxies
//! and retention limits. They have the form in which the database stores the active ones, for comparison.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hookgate_config::table_scope::TableScope;
use hookgate_config::{
    ForwardSettings, Guards, OnConflict, ProcessRole, Reference, Settings, SourceSettings,
    destination_of, digest_input,
};
use hookgate_providers::Provider;
use hookgate_receive::credentials::secret_usage::usage_id_for;
use hookgate_store::sql::config::configuration::{
    ARCHIVE, FOR_EVER, KEEP, LONG, Limits, RECEIPTS, REQUESTS, SHORT, SIZE, STANDARD,
};
use hookgate_store::sql::config::registry::{HandlerRow, SourceRow};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// The settings that are left out of the digest of a source or handler. A source's retention class is compared by itself.
/// The others apply to each process separately, so they may differ between machines.
const NOT_IN_DIGEST: [&str; 3] = ["retention", "concurrency", "peer_rate"];

/// The settings of a process's file, whether or not the process has the roles that activate them.
#[derive(Debug)]
pub struct FileSettings {
    /// The value of `registry.release`.
    pub(super) release: i64,
    /// Identifies the whole file.
    pub fingerprint: String,
    pub(super) roles: BTreeSet<ProcessRole>,
    /// The value of `intake.log`.
    pub(super) intake_log: &'static str,
    /// The value of `intake.folder`.
    pub(super) intake_folder: PathBuf,
    /// The sources that have a `repair` table. Default reconciliation does not count, because it may not work.
    pub(super) sources_with_repair: BTreeSet<String>,
    /// The sources whose secrets are in the file.
    pub(super) sources_with_secrets: Vec<String>,
    /// The ids under which the uses of the sources' secrets are stored.
    pub(super) secret_usage_ids: Vec<i32>,
    pub(super) limits: Limits,
    pub(super) sources: Vec<SourceRow>,
    pub(super) handlers: Vec<HandlerRow>,
    /// The state tables, by the name of their forward.
    pub(super) state_tables: BTreeMap<String, TableScope>,
    /// The guards of each proxy, including the proxies behind the sources' tools.
    pub(super) proxies: BTreeMap<String, Guards>,
    /// A digest of each source's settings, by name.
    pub(super) source_digests: BTreeMap<String, String>,
    /// A digest of the settings of each forward and pull handler, by name.
    pub(super) handler_digests: BTreeMap<String, String>,
    /// A digest of each forward's destination, by the forward's name.
    destinations: BTreeMap<String, String>,
    /// A digest of each forward's script, by the forward's name.
    pub(super) scripts: BTreeMap<String, String>,
    /// The provider of each source from which this process receives webhooks.
    pub(super) providers: Arc<BTreeMap<String, Provider>>,
    /// When the file was read. Nothing was declared or received with its settings before then.
    pub(super) read_at: Instant,
}

impl FileSettings {
    pub fn new(config: &Settings, handlers: Vec<HandlerRow>) -> Self {
        Self {
            release: config.registry.release,
            fingerprint: config.fingerprint(),
            roles: config.server.roles.clone(),
            intake_log: intake_log(config),
            intake_folder: config.intake.folder.clone(),
            sources_with_repair: config
                .sources
                .values()
                .filter(|source| source.repair.is_some())
                .map(|source| source.name.to_string())
                .collect(),
            sources_with_secrets: config
                .sources
                .values()
                .filter(|source| !source.keys.is_empty())
                .map(|source| source.name.to_string())
                .collect(),
            secret_usage_ids: secret_usage_ids(config),
            limits: limits(config),
            sources: config.sources.values().map(source_row).collect(),
            handlers,
            state_tables: state_tables(config),
            proxies: config.guards(),
            source_digests: source_digests(config),
            handler_digests: handler_digests(config),
            destinations: config
                .forwards
                .iter()
                .map(|it| (it.name.to_string(), digest(destination_of(it))))
                .collect(),
            scripts: script_digests(config),
            providers: Arc::new(webhook_providers(config)),
            read_at: Instant::now(),
        }
    }

    pub(super) fn destination(&self, forward: &str) -> Option<&str> {
        self.destinations.get(forward).map(String::as_str)
    }

    pub(super) fn runs(&self, role: ProcessRole) -> bool {
        self.roles.contains(&role)
    }
}

fn intake_log(config: &Settings) -> &'static str {
    if config.intake.bucket().is_some() {
        "s3"
    } else if config.intake.has_log() {
        "local"
    } else {
        "off"
    }
}

fn secret_usage_ids(config: &Settings) -> Vec<i32> {
    let secrets = config
        .sources
        .values()
        .flat_map(|source| source.keys.iter());
    secrets.map(usage_id_for).collect()
}

/// The file's limits, in the units that `reductions.rs` lists.
fn limits(config: &Settings) -> Limits {
    let has_archive = config.archive.url.is_some();
    let quarantine_bytes = i64::try_from(config.quarantine.size).unwrap_or(i64::MAX);

    let mut limits = BTreeMap::from([
        (RECEIPTS.to_owned(), milliseconds(config.retention.receipts)),
        (SHORT.to_owned(), milliseconds(config.retention.short)),
        (STANDARD.to_owned(), milliseconds(config.retention.standard)),
        (LONG.to_owned(), milliseconds(config.retention.long)),
        (REQUESTS.to_owned(), i64::from(config.quarantine.requests)),
        (SIZE.to_owned(), quarantine_bytes),
        (ARCHIVE.to_owned(), i64::from(has_archive)),
    ]);
    if has_archive {
        let keep = config.archive.keep.unwrap_or(FOR_EVER);
        limits.insert(KEEP.to_owned(), milliseconds(keep));
    }
    Limits(limits)
}

fn milliseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

fn source_row(source: &SourceSettings) -> SourceRow {
    let on_conflict = match source.on_conflict {
        OnConflict::Park => "park",
        OnConflict::Process => "process",
        OnConflict::Skip => "skip",
    };
    SourceRow {
        name: source.name.to_string(),
        provider: source.provider.name.to_owned(),
        tenant: source.tenant.as_ref().map(ToString::to_string),
        tenant_from: source.tenant_places(),
        retention: source.retention.as_str().to_owned(),
        on_conflict: on_conflict.to_owned(),
        weight: i16::try_from(source.weight).unwrap_or(i16::MAX),
        has_repair: source.reconciliation().is_some(),
        is_template: source.template,
    }
}

fn state_tables(config: &Settings) -> BTreeMap<String, TableScope> {
    config
        .forwards
        .iter()
        .filter(|forward| forward.is_state_table())
        .map(|forward| (forward.name.to_string(), TableScope::new(forward, config)))
        .collect()
}

/// Sources of commands are left out, because their caller gets an error if no handler takes a command.
fn webhook_providers(config: &Settings) -> BTreeMap<String, Provider> {
    if !config.server.roles.contains(&ProcessRole::Ingest) {
        return BTreeMap::new();
    }
    config
        .sources
        .values()
        .filter(|source| !source.provider.takes_commands())
        .map(|source| (source.name.to_string(), source.provider))
        .collect()
}

fn source_digests(config: &Settings) -> BTreeMap<String, String> {
    config
        .sources
        .iter()
        .map(|(name, source)| (name.to_string(), source_digest(config, source)))
        .collect()
}

/// A source's tools count among its settings.
fn source_digest(config: &Settings, source: &SourceSettings) -> String {
    let tools: Vec<Value> = config
        .tools
        .iter()
        .filter(|tool| tool.source.as_ref() == Some(&source.name))
        .map(digest_input)
        .collect();

    let mut settings = digest_input(source);
    // An empty list would change the stored digests of all sources without tools.
    if !tools.is_empty() {
        settings["tool"] = tools.into();
    }
    digest(settings)
}

fn handler_digests(config: &Settings) -> BTreeMap<String, String> {
    let mut digests = BTreeMap::new();
    for forward in &config.forwards {
        digests.insert(forward.name.to_string(), digest(digest_input(forward)));
    }
    for pull in &config.pulls {
        digests.insert(pull.name.to_string(), digest(digest_input(pull)));
    }
    digests
}

fn script_digests(config: &Settings) -> BTreeMap<String, String> {
    config
        .forwards
        .iter()
        .filter_map(|forward| Some((forward.name.to_string(), script_digest(forward)?)))
        .collect()
}

/// A digest of the forward's script, if it has one, and of the values in `transform_env` that are not secrets.
fn script_digest(forward: &ForwardSettings) -> Option<String> {
    let script = forward.transform.as_ref()?;
    let literals: Vec<[&str; 2]> = forward
        .transform_env
        .entries()
        .filter(|(_, _, reference)| **reference == Reference::Literal)
        .map(|(name, value, _)| [name, value])
        .collect();
    Some(digest(json!([script.text, literals])))
}

/// Hashes settings as `hookgate check` shows them, so without the values of secrets.
fn digest(mut settings: Value) -> String {
    if let Some(fields) = settings.as_object_mut() {
        fields.retain(|name, _| !NOT_IN_DIGEST.contains(&name.as_str()));
    }
    let hash = Sha256::digest(settings.to_string().as_bytes());
    hex::encode(&hash[..8])
}
