//! `health`: asks the gateway on this machine whether it is ready, for containers that have no `curl`.

use std::time::Duration;

use bytes::Bytes;
use hookgate_base::with_causes;
use hookgate_client::{Exit, Failure, Invocation, caller, local_url, sanitize};
use hookgate_config::{ServerSettings, Settings};
use hookgate_net::Dialer;
use hookgate_net::http::caller::{Limits, request};
use http::{Method, Response};
use reqwest::Url;
use serde_json::{Value, json};

/// A gateway answers within a second, even if its database does not.
const TIMEOUT: Duration = Duration::from_millis(2500);

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exits with 0 if the gateway is ready, and with 1 otherwise. No token or secrets are required. The \
                  command tries server.health, server.operator and server.ingest in turn, and uses the first that \
                  accepts a connection."
)]
pub(super) struct Args {
    /// Check liveness (/healthz) instead of readiness (/readyz)
    #[arg(long)]
    live: bool,
}

pub(super) async fn run(invocation: &Invocation, args: &Args) -> Result<Exit, Failure> {
    let (path, state) = if args.live {
        ("/healthz", "alive")
    } else {
        ("/readyz", "ready")
    };
    let asked = async { fetch(&listeners(&Settings::server_of(&invocation.options)?), path).await };
    let verdict = asked.await;
    invocation.screen.value(&json!({ "ok": verdict.is_ok() }));
    verdict?;
    invocation.screen.line(format!("The gateway is {state}."));
    Ok(Exit::Done)
}

/// The listeners that the gateway may have. `serve --roles` can leave out some that the configuration names.
fn listeners(server: &ServerSettings) -> Vec<Url> {
    if let Some(health) = server.health {
        return vec![local_url(health)];
    }
    let public = server.public_listener().map(local_url).map(|mut url| {
        if server.tls.is_some() {
            // An http URL always takes this scheme. The port is set again, because 80 was left out as the default.
            let _ = url
                .set_scheme("https")
                .and(url.set_port(Some(server.ingest.port())));
        }
        url
    });
    server
        .operator_listener()
        .map(local_url)
        .into_iter()
        .chain(public)
        .collect()
}

async fn fetch(listeners: &[Url], path: &str) -> Result<(), Failure> {
    // The certificate is for the public name, not for loopback. The request holds no secret.
    let dialer = Dialer::without_certificate_check();
    for listener in listeners {
        let mut url = listener.clone();
        url.set_path(path);
        let http = caller(&url, Limits::within(TIMEOUT), &dialer)?;
        match async { http.call(request(Method::GET, &url).body(())?).await }.await {
            Ok(response) => return evaluate(&url, &response),
            Err(error) if error.is_connect() => {}
            Err(error) => {
                let cause = with_causes(&error);
                return Err(Failure::no(format!(
                    "the gateway at {listener} does not answer: {cause}"
                ))
                .advise("it may still be starting: see its log"));
            }
        }
    }
    let sentence = match listeners {
        [] => "this configuration has no listener to ask".to_owned(),
        _ => format!(
            "no gateway listens at {}",
            listeners
                .iter()
                .map(Url::as_str)
                .collect::<Vec<_>>()
                .join(" or ")
        ),
    };
    Err(Failure::no(sentence).advise(
        "give this command the gateway's configuration; a process that has only the worker role needs `server.health`",
    ))
}

fn evaluate(url: &Url, response: &Response<Bytes>) -> Result<(), Failure> {
    let status = response.status();
    let answer: Value = serde_json::from_slice(response.body()).unwrap_or_default();
    if status.is_success() && (answer["ready"] == true || answer["status"] == "ok") {
        return Ok(());
    }
    if answer["ready"] != false {
        return Err(
            Failure::no(format!("{url} answers {status}, and not as a gateway does"))
                .advise("check whether another program has this port"),
        );
    }
    let failed = answer["checks"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|check| check["ok"] == false);
    let text = |value: &Value| sanitize(value.as_str().unwrap_or_default()).to_string();
    let reasons: Vec<String> = failed
        .map(|check| format!("{}: {}", text(&check["name"]), text(&check["detail"])))
        .collect();
    let advice = if reasons.is_empty() {
        "its log says why".to_owned()
    } else {
        reasons.join("; ")
    };
    Err(Failure::no("the gateway is not ready").advise(advice))
}
