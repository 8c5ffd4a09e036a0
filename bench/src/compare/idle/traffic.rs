//! Measures the database traffic of a gateway that has all roles, alerts, repair and the intake log: first while it is
//! idle, and then with light traffic.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::TcpListener;
use tokio::process::Command;
use tokio::task::JoinSet;

use super::relay::{self, Counts};
use crate::compare::outcome::Side;
use crate::compare::testbed::Testbed;
use crate::feed::Feed;
use crate::runner::Runner;
use crate::{BoxError, documents};

const DATABASE: &str = "idle_traffic";
const PUBLIC_URL: &str = "https://hooks.example.com";
const MINUTES_PER_MONTH: f64 = 30.0 * 24.0 * 60.0;
/// The time between webhooks at 10,000 a day.
const LIGHT_TRAFFIC_GAP: Duration = Duration::from_millis(8640);

/// The names of one phase's figures in the report.
#[derive(Debug, Clone, Copy)]
struct FigureNames {
    statements: &'static str,
    gigabytes: &'static str,
    connections: &'static str,
    new_connections: &'static str,
}

const IDLE_FIGURES: FigureNames = FigureNames {
    statements: "statements_per_minute",
    gigabytes: "gb_per_month",
    connections: "connections",
    new_connections: "new_connections_per_minute",
};

const LIGHT_TRAFFIC_FIGURES: FigureNames = FigureNames {
    statements: "light_statements_per_minute",
    gigabytes: "light_gb_per_month",
    connections: "light_connections",
    new_connections: "light_new_connections_per_minute",
};

/// Adds the figures to `side`.
pub(super) async fn measure(
    testbed: &Testbed<'_>,
    program: &Path,
    settling: Duration,
    counting: Duration,
    side: &mut Side,
) -> Result<(), BoxError> {
    let relay = TcpListener::bind("127.0.0.1:0").await?;
    let mock = TcpListener::bind("127.0.0.1:0").await?;
    let url = testbed
        .postgres
        .url_through(relay.local_addr()?.port(), DATABASE);
    let folder = testbed.folder().join(uuid::Uuid::new_v4().to_string());
    std::fs::create_dir(&folder)?;
    let file = folder.join("hookgate.toml");
    std::fs::write(
        &file,
        configuration(&url, mock.local_addr()?, &folder.join("intake")),
    )?;

    let counts = Arc::new(Counts::default());
    let mut servers = JoinSet::new();
    servers.spawn(relay::serve(
        relay,
        testbed.postgres.port(),
        Arc::clone(&counts),
    ));
    servers.spawn(serve_mock(mock));

    testbed.create(DATABASE).await?;
    let (gateway, ingest) = start_gateway(testbed, program, &file).await?;
    tokio::time::sleep(settling).await;
    counts.reset();
    tokio::time::sleep(counting).await;

    add_figures(side, IDLE_FIGURES, &counts, counting);

    let first_ack = send_webhook(ingest).await?;
    side.figure("first_ack_ms", first_ack.as_secs_f64() * 1e3);

    counts.reset();
    let started = Instant::now();
    while started.elapsed() < counting {
        send_webhook(ingest).await?;
        tokio::time::sleep(LIGHT_TRAFFIC_GAP.min(counting)).await;
    }
    add_figures(side, LIGHT_TRAFFIC_FIGURES, &counts, started.elapsed());

    gateway.stop().await?;
    testbed.remove(DATABASE).await
}

/// Adds what the relay has counted in `period`.
fn add_figures(side: &mut Side, names: FigureNames, counts: &Counts, period: Duration) {
    let per_minute = |count: &AtomicU64| count.load(Relaxed) as f64 * 60.0 / period.as_secs_f64();
    let bytes_per_month = per_minute(&counts.bytes_from_postgres) * MINUTES_PER_MONTH;
    let connections = counts.max_connections.load(Relaxed) as f64;

    side.figure(names.statements, per_minute(&counts.statements));
    side.figure(names.gigabytes, bytes_per_month / 1e9);
    side.figure(names.connections, connections);
    side.figure(names.new_connections, per_minute(&counts.new_connections));
}

/// Returns the time until the webhook was acknowledged.
async fn send_webhook(ingest: SocketAddr) -> Result<Duration, BoxError> {
    let webhook = Feed {
        connections: 1,
        ..Feed::new(1)
    };
    let microseconds = webhook.timed(ingest).await?;
    Ok(Duration::from_micros(microseconds[0].into()))
}

fn configuration(database_url: &str, mock: SocketAddr, intake_folder: &Path) -> String {
    format!(
        r#"
        server = {{ ingest = "127.0.0.1:0", operator = "127.0.0.1:0" }}
        database.url = {database_url:?}
        log.level = "warn"
        intake = {{ log = "local", folder = {intake_folder:?} }}

        [source.github]
        provider = "github"
        secrets = [{{ env = "GITHUB_SECRET" }}]

        [source.stripe]
        provider = "stripe"
        secrets = [{{ env = "STRIPE_SECRET" }}]
        public_url = "{PUBLIC_URL}"
        repair = {{ token = {{ env = "STRIPE_API_KEY" }}, api_url = "http://{mock}" }}

        [[forward]]
        name = "app"
        from = "*"
        to = "http://{mock}/app"
        sign = "none"

        [[forward]]
        name = "alerts"
        from = "hookgate"
        to = "http://{mock}/alerts"
        sign = "none"
        "#
    )
}

/// Migrates the database, and returns the running gateway with its ingest address.
async fn start_gateway(
    testbed: &Testbed<'_>,
    program: &Path,
    file: &Path,
) -> Result<(Runner, SocketAddr), BoxError> {
    let command = |arguments: &[&str]| {
        let mut command = Command::new(program);
        command.args(arguments).arg("--config").arg(file);
        command.kill_on_drop(true).env_clear().envs([
            ("GITHUB_SECRET", documents::SECRET),
            ("STRIPE_SECRET", "whsec_onlyForTheIdleBenchmark000000000"),
            ("STRIPE_API_KEY", "rk_test_benchmark"),
        ]);
        command
    };

    let migrated = command(&["migrate"]).output().await?;
    if !migrated.status.success() {
        return Err(format!("migrate: {}", String::from_utf8_lossy(&migrated.stderr)).into());
    }

    let mut gateway = Runner::start(command(&["serve", "--json"]), testbed.folder())?;
    let listeners = gateway.json().await?;
    let url = listeners["ingest"]
        .as_str()
        .ok_or("the gateway has no ingest listener")?;
    let address = url.trim_start_matches("http://").trim_end_matches('/');
    Ok((gateway, address.parse()?))
}

/// Acts as a Stripe account with one webhook endpoint and no events, and as the destination of the forwards.
async fn serve_mock(listener: TcpListener) {
    while let Ok((stream, _)) = listener.accept().await {
        tokio::spawn(
            http1::Builder::new().serve_connection(TokioIo::new(stream), service_fn(respond)),
        );
    }
}

async fn respond(request: Request<Incoming>) -> Result<Response<String>, Infallible> {
    let mut data = Vec::new();
    if request.uri().path() == "/v1/webhook_endpoints" {
        data.push(json!({
            "id": "we_1",
            "url": format!("{PUBLIC_URL}/in/stripe"),
            "status": "enabled",
            "enabled_events": ["*"],
            "created": 1_700_000_000,
            "livemode": false,
        }));
    }
    let list = json!({ "object": "list", "data": data, "has_more": false });
    Ok(Response::new(list.to_string()))
}
