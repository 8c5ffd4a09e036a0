//! Starts the gateways of the scenario `many`, and creates their endpoints.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hookgate::config::{Mode, Settings};
use http_body_util::{BodyExt, Full};
use hyper::{Method, Request};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::compare::replay::Operator;
use crate::compare::testbed::Testbed;
use crate::load::{Signed, connect};
use crate::runner::Runner;
use crate::{BoxError, documents};

pub(crate) const DATABASE: &str = "many";
/// The most endpoints that the API creates in one request.
const BULK: usize = 1000;
const SEALING_KEY: &str = "YSBrZXkgdGhhdCBvbmx5IGJlbmNobWFya3MgdXNlLi4=";

/// What a gateway has many of.
#[derive(Debug, Clone, Copy)]
pub(super) enum Shape {
    /// Endpoints of one template, with one forward.
    Endpoints(usize),
    /// Sources in the file, with one forward.
    Sources(usize),
    /// Sources in the file, with a forward each.
    Forwards(usize),
}

impl Shape {
    pub(super) fn count(self) -> usize {
        let (Self::Endpoints(count) | Self::Sources(count) | Self::Forwards(count)) = self;
        count
    }

    /// The sources, and the forwards to the address `to`.
    fn toml(self, to: &str, places: usize) -> String {
        let source = |n| {
            format!(
                "[source.c{n}]\nprovider = \"github\"\nsecrets = [{{ env = \"BENCH_SECRET\" }}]\n"
            )
        };
        let forward = |name: &str, from: &str| {
            format!(
                "[[forward]]\nname = \"{name}\"\nfrom = \"{from}\"\nto = \"http://{to}/0\"\nsign = \"none\"\n\
                 order = \"none\"\nconcurrency = {places}\n"
            )
        };
        match self {
            Self::Endpoints(_) => {
                format!(
                    "[source.c]\ntemplate = true\nprovider = \"github\"\n{}",
                    forward("app", "c")
                )
            }
            Self::Sources(count) => (0..count)
                .map(source)
                .chain([forward("app", "c*")])
                .collect(),
            Self::Forwards(count) => (0..count)
                .flat_map(|n| [source(n), forward(&format!("app{n}"), &format!("c{n}"))])
                .collect(),
        }
    }
}

/// Starts a gateway on a new database, with `count` endpoints (at most [`BULK`]) and one forward to the address `to`.
/// Returns its process, its ingest address and the paths of the endpoints.
pub(crate) async fn start_with_endpoints(
    testbed: &Testbed<'_>,
    count: usize,
    to: &str,
) -> Result<(Runner, SocketAddr, Vec<String>), BoxError> {
    testbed.create(DATABASE).await?;
    Gateway::migrate(testbed).await?;

    let gateway = Gateway::start(testbed, Shape::Endpoints(count), to).await?;
    let paths = gateway.create(0..count).await?;
    Ok((gateway.runner, gateway.ingest, paths))
}

/// A gateway with all roles, in a process of its own.
#[derive(Debug)]
pub(super) struct Gateway {
    pub(super) runner: Runner,
    pub(super) ingest: SocketAddr,
    operator: SocketAddr,
}

impl Gateway {
    pub(super) async fn migrate(testbed: &Testbed<'_>) -> Result<(), BoxError> {
        let toml = format!(
            "[database]\nurl = {:?}\n",
            testbed.postgres.url_of(DATABASE)?
        );
        hookgate::Gateway::builder()
            .settings(Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev)?)
            .migrate()
            .await?;
        Ok(())
    }

    /// Starts a gateway whose forwards post to the address `to`.
    pub(super) async fn start(
        testbed: &Testbed<'_>,
        shape: Shape,
        to: &str,
    ) -> Result<Self, BoxError> {
        let toml = format!(
            "[server]\ningest = \"127.0.0.1:0\"\noperator = \"127.0.0.1:0\"\n[database]\nurl = {:?}\n\
             [secrets]\nsealing_key = {{ env = \"BENCH_KEY\" }}\n{}",
            testbed.postgres.url_of(DATABASE)?,
            shape.toml(to, testbed.places)
        );
        let file = testbed.folder().join("many.toml");
        std::fs::write(&file, toml)?;
        let mut command = Command::new(std::env::current_exe()?);
        command
            .env_clear()
            .env("BENCH_SECRET", documents::SECRET)
            .env("BENCH_KEY", SEALING_KEY);
        command.args(["serve", "--config"]).arg(file);
        let mut runner = Runner::start(command, testbed.folder())?;
        let said = runner.json().await?;
        let address = |listener: &str| {
            said[listener]
                .as_str()
                .unwrap_or_default()
                .trim_start_matches("http://")
                .trim_end_matches('/')
                .parse()
        };
        let gateway = Self {
            runner,
            ingest: address("ingest")?,
            operator: address("operator")?,
        };
        // A slow start goes on after the listeners are open.
        let ready = tokio::time::timeout(testbed.time_limits.longest, gateway.until_ready()).await;
        ready.map_err(|_| gateway.runner.failed("did not become ready"))??;
        Ok(gateway)
    }

    async fn until_ready(&self) -> Result<(), BoxError> {
        loop {
            let request = Request::get("/readyz")
                .header("host", self.operator.to_string())
                .body(Full::default())?;
            if connect(self.operator)
                .await?
                .send_request(request)
                .await?
                .status()
                .is_success()
            {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Creates endpoints, while the first of them gets an event every 20 ms. Returns the paths of the endpoints, and the
    /// statuses with which the events were answered.
    pub(super) async fn create_while_sending(
        &self,
        count: usize,
    ) -> Result<(Vec<String>, Vec<u16>), BoxError> {
        let mut paths = self.create(0..1).await?;
        let (first, is_done) = (paths[0].clone(), AtomicBool::new(false));
        let create = async {
            for start in (1..count).step_by(BULK) {
                paths.extend(self.create(start..count.min(start + BULK)).await?);
            }
            is_done.store(true, Ordering::Relaxed);
            Ok::<_, BoxError>(())
        };
        let send = async {
            let (signed, mut statuses) = (Signed::new(documents::all())?, Vec::new());
            while !is_done.load(Ordering::Relaxed) {
                let mut request = signed.request(statuses.len())?;
                *request.uri_mut() = first.parse()?;
                let answer = connect(self.ingest).await?.send_request(request).await?;
                statuses.push(answer.status().as_u16());
                answer.into_body().collect().await?;
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Ok::<_, BoxError>(statuses)
        };
        let ((), statuses) = tokio::try_join!(create, send)?;
        Ok((paths, statuses))
    }

    async fn create(&self, numbers: std::ops::Range<usize>) -> Result<Vec<String>, BoxError> {
        let endpoint = |n| json!({"name": format!("c.customer-{n}"), "secret": documents::SECRET, "metadata": {"plan": "pro"}});
        let request = json!({"endpoints": numbers.map(endpoint).collect::<Vec<_>>()});
        let answer = Operator(self.operator)
            .call(Method::POST, "endpoints/bulk", &request)
            .await?;
        let path = |item: &Value| match item["endpoint"]["path"].as_str() {
            Some(path) => Ok(path.to_owned()),
            None => Err(BoxError::from(format!(
                "an endpoint was not created: {item}"
            ))),
        };
        answer["items"]
            .as_array()
            .ok_or("the API did not list the endpoints")?
            .iter()
            .map(path)
            .collect()
    }
}
