//! `proxy`: writes through a proxy beside pgbench with two commits, and reads through it beside nginx. See
//! docs/contributing/benchmarks/proxy.md.

mod traffic;

use std::net::{Ipv4Addr, SocketAddr};
use std::process::Command;

use super::daemon::{self, Daemon};
use super::outcome::{Outcome, Side};
use super::testbed::Testbed;
use crate::BoxError;
use crate::baseline::figure;
use crate::gateway::{self, Measured};
use traffic::{ANSWER, Api, Kind, Load};

const UNIT: &str = "requests/s";
const DATABASE: &str = "proxied";

/// The least that a key needs: one index, and room for the response.
const KEYS: &str = "create table public.bench_keys (
    id bigint primary key, fingerprint uuid not null, began_at timestamptz not null, status smallint, answer text
) with (fillfactor = 90)";

/// Claims a random key and stores its response, each in a commit of its own.
fn two_commits() -> String {
    format!(
        "\\set id random(1, 4000000000000000000)\n\
         insert into public.bench_keys values (:id, gen_random_uuid(), now());\n\
         update public.bench_keys set status = 200, answer = repeat('x', {}) where id = :id;\n",
        ANSWER.len()
    )
}

pub(crate) async fn run(testbed: &Testbed<'_>, rounds: usize) -> Result<[Outcome; 2], BoxError> {
    let load = if testbed.smoke {
        Load {
            connections: 4,
            seconds: 1,
        }
    } else {
        Load {
            connections: 64,
            seconds: 6,
        }
    };
    testbed.create(DATABASE).await?;
    let url = testbed.postgres.url_of(DATABASE)?;
    gateway::prepare(&url, "none").await?;
    let pool = testbed.connect(DATABASE).await?;
    sqlx::query(KEYS).execute(&pool).await?;
    pool.close().await;

    let api = Api::start().await?;
    let [proxy] = daemon::ports()?.map(loopback);
    let table = format!(
        "[proxy.bench]\nlisten = \"{proxy}\"\nto = \"http://{}\"\n",
        api.address
    );
    let gateway = Measured::start_with(&url, &table).await?;
    let nginx = match daemon::installed("nginx", "/usr/sbin") {
        Ok(program) => Ok(start_nginx(testbed, Command::new(program), api.address).await?),
        Err(missing) => Err(missing.to_string()),
    };

    let mut writes = Outcome {
        name: "proxy-write",
        ..Outcome::default()
    };
    let mut reads = Outcome {
        name: "proxy-read",
        ..Outcome::default()
    };
    let [mut written, mut committed, mut read, mut relayed] = [const { Vec::new() }; 4];
    for round in 0..rounds {
        // Reverse the order in every other round, so that drift in the machine's speed does not favour one system.
        for side in if round % 2 == 0 {
            [0, 1, 2, 3]
        } else {
            [3, 2, 1, 0]
        } {
            match (side, &nginx) {
                (0, _) => written.push(api.measure(proxy, Kind::Write, load, &mut writes).await?),
                (1, _) => committed.push(pgbench(testbed, load).await?),
                (2, _) => read.push(api.measure(proxy, Kind::Read, load, &mut reads).await?),
                (_, Ok((_, nginx))) => {
                    relayed.push(api.measure(*nginx, Kind::Read, load, &mut reads).await?)
                }
                (_, Err(_)) => {}
            }
        }
    }
    writes.check(
        "a repeat gets the stored response",
        api.is_replayed_by(proxy).await?,
        "it did not",
    );
    gateway.stop().await?;
    testbed.remove(DATABASE).await?;

    (writes.ours, reads.ours) = (Side::rates(UNIT, written), Side::rates(UNIT, read));
    writes.add_peer("pgbench", Side::rates(UNIT, committed));
    reads.add_peer(
        "nginx",
        nginx.map_or_else(Side::skipped, |_| Side::rates(UNIT, relayed)),
    );
    Ok([writes, reads])
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

async fn pgbench(
    testbed: &Testbed<'_>,
    Load {
        connections,
        seconds,
    }: Load,
) -> Result<f64, BoxError> {
    let script = testbed.folder().join("two_commits.sql");
    std::fs::write(&script, two_commits())?;
    let mut command = testbed.postgres.client("pgbench")?;
    command.args([
        "-n",
        "-M",
        "prepared",
        "-j",
        "2",
        "-c",
        &connections.to_string(),
        "-T",
        &seconds.to_string(),
    ]);
    let output = command
        .arg("-f")
        .arg(&script)
        .arg(DATABASE)
        .output()
        .await?;
    let rate = figure(&String::from_utf8_lossy(&output.stdout), "tps = ")
        .filter(|_| output.status.success());
    Ok(rate.ok_or_else(|| format!("pgbench: {}", String::from_utf8_lossy(&output.stderr)))?)
}

/// Starts nginx as a proxy that logs no requests, and keeps its connections to the API:
/// <https://nginx.org/en/docs/http/ngx_http_upstream_module.html#keepalive>.
async fn start_nginx(
    testbed: &Testbed<'_>,
    mut nginx: Command,
    api: SocketAddr,
) -> Result<(Daemon, SocketAddr), BoxError> {
    let [address] = daemon::ports()?.map(loopback);
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {kind};"));
    let configuration = format!(
        "daemon off; worker_processes auto; pid nginx.pid; error_log stderr notice;
         events {{ worker_connections 1024; }}
         http {{
           access_log off; keepalive_requests 1000000000; {}
           upstream api {{ server {api}; keepalive 128; keepalive_requests 1000000000; }}
           server {{
             listen {address} reuseport;
             location / {{ proxy_pass http://api; proxy_http_version 1.1; proxy_set_header Connection \"\"; }}
           }}
         }}",
        paths.join(" ")
    );
    let folder = daemon::folder(testbed, &[("nginx.conf", &configuration)])?;
    nginx
        .args(["-e", "stderr", "-c", "nginx.conf", "-p"])
        .arg(&folder);
    let (daemon, _) = Daemon::start(&mut nginx, &folder, "start worker processes").await?;
    Ok((daemon, address))
}
