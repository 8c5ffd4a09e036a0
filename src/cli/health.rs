//! `health`: asks the gateway on this machine whether it is ready, for containers that have no `curl`.

use std::time::Duration;

use reqwest::{Response, Url};
use serde_json::{Value, json};

use hookgate_base::error::with_causes;
use hookgate_config::{ServerSettings, Settings};
use hookgate_operations::terminal::exit::{Exit, Failure};
use hookgate_operations::terminal::table::sanitize;
use hookgate_operations::terminal::{Invocation, local_url};

/// A gateway answers within a second, even if its database does not.
const TIME_LIMIT: Duration = Duration::from_millis(2500);

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Exits with 0 if the gateway is ready, and otherwise with 1. It needs neither a token nor the gateway's secrets.
It asks the first of server.health, server.operator and server.ingest that accepts a connection.")]
pub(super) struct Args {
    /// Ask only whether the process runs (/healthz), and not whether it is ready (/readyz)
    #[arg(long)]
    live: bool,
}

pub(super) async fn run(invocation: &Invocation, args: &Args) -> Result<Exit, Failure> {
    let (path, state) = if args.live { ("/healthz", "alive") } else { ("/readyz", "ready") };
    let asked = async { judge(ask(&listeners(&Settings::server_of(&invocation.options)?), path).await?).await };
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
            let _ = url.set_scheme("https").and(url.set_port(Some(server.ingest.port())));
        }
        url
    });
    server.operator_listener().map(local_url).into_iter().chain(public).collect()
}

async fn ask(listeners: &[Url], path: &str) -> Result<Response, Failure> {
    // The certificate is for the public name, not for loopback. The request holds no secret.
    let http = reqwest::Client::builder().no_proxy().tls_danger_accept_invalid_certs(true).timeout(TIME_LIMIT);
    let http = http.redirect(reqwest::redirect::Policy::none()).build();
    let http =
        http.map_err(|error| Failure::no(format!("the HTTP client can't be created: {}", with_causes(&error))))?;
    for listener in listeners {
        let mut url = listener.clone();
        url.set_path(path);
        match http.get(url).send().await {
            Ok(response) => return Ok(response),
            Err(error) if error.is_connect() && !error.is_timeout() => {}
            Err(error) => {
                let cause = with_causes(&error.without_url());
                return Err(Failure::no(format!("the gateway at {listener} does not answer: {cause}"))
                    .advise("it may still be starting: see its log"));
            }
        }
    }
    let sentence = match listeners {
        [] => "this configuration has no listener to ask".to_owned(),
        _ => format!("no gateway listens at {}", listeners.iter().map(Url::as_str).collect::<Vec<_>>().join(" or ")),
    };
    Err(Failure::no(sentence).advise(
        "give this command the gateway's configuration; a process that has only the worker role needs `server.health`",
    ))
}

async fn judge(response: Response) -> Result<(), Failure> {
    let url = response.url().clone();
    let status = response.status();
    let answer: Value = response.json().await.unwrap_or_default();
    if status.is_success() && (answer["ready"] == true || answer["status"] == "ok") {
        return Ok(());
    }
    if answer["ready"] != false {
        return Err(Failure::no(format!("{url} answers {status}, and not as a gateway does"))
            .advise("check whether another program has this port"));
    }
    let failed = answer["checks"].as_array().into_iter().flatten().filter(|check| check["ok"] == false);
    let text = |value: &Value| sanitize(value.as_str().unwrap_or_default()).to_string();
    let reasons: Vec<String> =
        failed.map(|check| format!("{}: {}", text(&check["name"]), text(&check["detail"]))).collect();
    let advice = if reasons.is_empty() { "its log says why".to_owned() } else { reasons.join("; ") };
    Err(Failure::no("the gateway is not ready").advise(advice))
}
