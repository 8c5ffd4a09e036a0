//! Defines the demo's sources and handlers. There is a source for each of five well-known providers, and one with a
//! custom `hmac` scheme. Secrets are generated for each run. One of the two handlers fails on its first attempt.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hookgate_providers::{Provider, Secret};

use crate::config::{Mode, Settings};
use crate::terminal::exit::Failure;
use crate::{Context, Handler, HandlerError, Raw, on};

/// The demo's Postgres data directory, separate from that of `hookgate dev`. The demo's handlers stay registered in the
/// database after the demo ends. In a shared database, they would keep getting jobs that no worker can run.
const DATA: &str = "./hookgate-data/demo";
const INTAKE: &str = "./hookgate-data/demo-intake";
/// The source that uses a custom `hmac` scheme instead of a built-in provider.
const DESCRIBED: &str = "partner";
const DESCRIBED_EVENT: &str = "parcel.delivered";

/// The source to which the demo also sends a duplicate and a forged request.
pub(super) const COPIED: &str = "github";
/// The name of the demo handler that fails on its first attempt. It receives only events from the source [`BILLED`].
pub(super) const FAILS_ONCE: &str = "billing";
const BILLED: &str = "stripe";

/// The providers whose webhooks the demo sends. These are the best known; a demo of all providers would be too long to
/// follow.
const PROVIDERS: [&str; 5] = ["github", "shopify", "slack", "standard-webhooks", "stripe"];

/// A source and the event that is sent to it.
#[derive(Debug, Clone)]
pub(super) struct Sender {
    pub(super) source: String,
    pub(super) provider: Provider,
    pub(super) event: &'static str,
    pub(super) key: Secret,
}

/// The signing secret of each demo source. Every demo run generates new secrets.
pub(super) type DemoSecrets = BTreeMap<&'static str, String>;

pub(super) fn fresh_secrets() -> DemoSecrets {
    PROVIDERS.into_iter().chain([DESCRIBED]).map(|source| (source, secret())).collect()
}

/// The demo's configuration as TOML.
pub(super) fn configuration(ingest: SocketAddr, operator: SocketAddr, secrets: &DemoSecrets) -> String {
    let secret_of = |source: &str| secrets.get(source).map_or("", String::as_str);
    let mut text = format!(
        "# Written by `hookgate dev --demo`, for commands that talk to it while it runs.\n\n\
         [server]\ningest = \"{ingest}\"\noperator = \"{operator}\"\n\n\
         [database]\ndata = \"{DATA}\"\n\n\
         [intake]\nlog = \"local\"\nfolder = \"{INTAKE}\"\n\n\
         [log]\nlevel = \"warn,hookgate::gateway=error\"\n"
    );
    for provider in PROVIDERS {
        text += &format!("\n[source.{provider}]\nprovider = \"{provider}\"\nsecrets = [\"{}\"]\n", secret_of(provider));
    }
    text += &format!(
        "\n[source.{DESCRIBED}]\nprovider = \"hmac\"\nsecrets = [\"{}\"]\n\n\
         [source.{DESCRIBED}.hmac]\nheader = \"x-partner-signature\"\nprefix = \"sha256=\"\n\
         delivery_id = \"header:x-partner-delivery\"\nevent_type = \"json:/type\"\nordering_key = \"json:/data/id\"\n",
        secret_of(DESCRIBED)
    );
    text
}

/// Parses the demo's TOML configuration. Environment variables are ignored, except that `pg_bin` supplies the directory
/// of the Postgres binaries.
pub(super) fn resolve(text: &str, pg_bin: Option<&str>) -> Result<Settings, Failure> {
    let env: BTreeMap<_, _> =
        pg_bin.map(|folder| ("HOOKGATE_PG_BIN".to_owned(), folder.to_owned())).into_iter().collect();
    Ok(Settings::from_toml(text, &env, Mode::Dev)?)
}

/// Generates a secret in the format that Standard Webhooks requires: `whsec_` and base64. The demo's other providers
/// accept any text as a secret, so this format works for them too.
fn secret() -> String {
    format!("whsec_{}", STANDARD.encode(rand::random::<[u8; 32]>()))
}

/// Creates a simulated webhook sender for each source in the configuration.
pub(super) fn senders(config: &Settings) -> Vec<Sender> {
    let sender = |source: &crate::config::SourceSettings| {
        Some(Sender {
            source: source.name.to_string(),
            provider: source.provider,
            event: source.provider.samples.first().map_or(DESCRIBED_EVENT, |sample| sample.event),
            key: source.keys.first()?.clone(),
        })
    };
    config.sources.values().filter_map(sender).collect()
}

/// The demo's handlers.
pub(super) fn handlers() -> [Handler; 2] {
    let soon = Duration::from_millis(400);
    [on("*", &["*"]).name("archive").run(archive), on(BILLED, &["*"]).name(FAILS_ONCE).backoff(soon, 1, soon).run(bill)]
}

async fn archive(_: Raw, _: &mut Context) -> Result<(), HandlerError> {
    Ok(())
}

async fn bill(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
    if cx.attempt() == 1 {
        return Err(HandlerError::because("the ledger is unavailable (the demo fails here once, on purpose)"));
    }
    Ok(())
}

/// A loopback address with `port`. If `port` is in use, the address has port 0, so that the system picks a free port.
pub(super) fn address(port: u16) -> SocketAddr {
    let wanted = SocketAddr::from(([127, 0, 0, 1], port));
    match TcpListener::bind(wanted) {
        Ok(_) => wanted,
        Err(_) => SocketAddr::from(([127, 0, 0, 1], 0)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Severity;

    #[test]
    fn the_demo_has_a_sender_for_each_of_its_providers_and_one_described() {
        let text = configuration(([127, 0, 0, 1], 8080).into(), ([127, 0, 0, 1], 8081).into(), &fresh_secrets());
        let config = resolve(&text, None).expect("accepted");
        let doubts = config.contradictions().into_iter().filter(|problem| problem.severity != Severity::Note);
        assert_eq!(doubts.map(|problem| problem.sentence).collect::<Vec<_>>(), [""; 0]);
        let senders = senders(&config);
        assert_eq!(senders.len(), PROVIDERS.len() + 1);
        for named in [COPIED, BILLED, DESCRIBED] {
            assert!(senders.iter().any(|sender| sender.source == named), "{named}");
        }
    }

    #[test]
    fn every_run_has_secrets_of_its_own() {
        assert_ne!(secret(), secret());
    }
}
