//! `floor`: the least that a durable webhook gateway must do, as a lower bound for hookgate's CPU time.
//!
//! It verifies GitHub's signature, stores requests and their jobs in groups, responds, forwards from memory, and deletes
//! finished jobs in groups. It has no retries, recovery, ordering or limits, and exits at its first error.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Empty, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use ring::hmac;
use sqlx::ConnectOptions;
use sqlx::postgres::{PgConnectOptions, PgConnection};
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::load::{SIGNATURE, connect};
use crate::{BoxError, documents};

const CREATE_TABLES: [&str; 2] = [
    "create table deliveries (
       id uuid primary key, received_at timestamptz not null default now(),
       headers bytea not null, body bytea compression lz4 not null)",
    "create table jobs (id bigint generated always as identity primary key, delivery uuid not null)",
];
const INSERT: &str = "\
    with inserted as (
      insert into deliveries (id, headers, body) select unnest($1::uuid[]), unnest($2::bytea[]), unnest($3::bytea[])
      on conflict do nothing returning id)
    insert into jobs (delivery) select id from inserted returning delivery, id";
const DELETE: &str = "delete from jobs where id = any($1)";
/// Counts unfinished jobs.
pub(crate) const UNFINISHED: &str = "select count(*) from jobs";

/// The number of inserts that run at once, as in the other receivers with group commit.
const WRITERS: usize = 2;
const MAX_GROUP: usize = 1000;
/// The pause after each delete, during which the next group of finished jobs gathers.
const DELETE_INTERVAL: Duration = Duration::from_millis(10);

/// The arguments of the `floor` process. It finds its empty database by libpq's environment variables.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The destination's address.
    #[arg(long)]
    to: SocketAddr,
    /// The number of concurrent forwards.
    #[arg(long)]
    places: usize,
}

/// A verified request that waits for its commit.
struct Delivery {
    id: Uuid,
    headers: HeaderMap,
    body: Bytes,
    committed: oneshot::Sender<()>,
}

/// A stored request that waits to be forwarded.
struct Job {
    id: i64,
    headers: HeaderMap,
    body: Bytes,
}

/// A queue from which several tasks take their work.
type SharedQueue<T> = Arc<Mutex<UnboundedReceiver<T>>>;

/// The entry point of the `floor` subprocess. Prints the listening address, and runs until it is killed.
pub(crate) async fn run(options: &Options) -> Result<(), BoxError> {
    // A plan that is cached while `jobs` is small would otherwise scan all its deleted rows for the rest of the run.
    let database = PgConnectOptions::new().options([("enable_seqscan", "off")]);
    let mut conn = database.connect().await?;
    for statement in CREATE_TABLES {
        sqlx::query(statement).execute(&mut conn).await?;
    }

    let (to_store, deliveries) = unbounded_channel();
    let (to_forward, jobs) = unbounded_channel();
    let (to_delete, finished) = unbounded_channel();
    let (deliveries, jobs) = (Arc::new(Mutex::new(deliveries)), Arc::new(Mutex::new(jobs)));

    let mut tasks = JoinSet::new();
    tasks.spawn(delete(conn, finished));
    for _ in 0..WRITERS {
        let conn = database.connect().await?;
        tasks.spawn(store(conn, Arc::clone(&deliveries), to_forward.clone()));
    }
    for _ in 0..options.places {
        tasks.spawn(forward(options.to, Arc::clone(&jobs), to_delete.clone()));
    }

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    println!("{}", listener.local_addr()?);
    tasks.spawn(listen(listener, to_store));
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(())
}

async fn listen(
    listener: TcpListener,
    to_store: UnboundedSender<Delivery>,
) -> Result<(), BoxError> {
    let key = Arc::new(hmac::Key::new(
        hmac::HMAC_SHA256,
        documents::SECRET.as_bytes(),
    ));
    loop {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let (key, to_store) = (Arc::clone(&key), to_store.clone());
        let service =
            service_fn(move |request| receive(request, Arc::clone(&key), to_store.clone()));
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
    }
}

async fn receive(
    request: Request<Incoming>,
    key: Arc<hmac::Key>,
    to_store: UnboundedSender<Delivery>,
) -> Result<Response<Empty<Bytes>>, BoxError> {
    let (head, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let response = Response::builder();
    let Some(id) = verified_id(&key, &head.headers, &body) else {
        return Ok(response
            .status(StatusCode::UNAUTHORIZED)
            .body(Empty::new())?);
    };

    let (committed, commit) = oneshot::channel();
    to_store.send(Delivery {
        id,
        headers: head.headers,
        body,
        committed,
    })?;
    commit.await?;
    Ok(response.status(StatusCode::ACCEPTED).body(Empty::new())?)
}

/// Returns the request's delivery id, if it has one and its signature is valid.
fn verified_id(key: &hmac::Key, headers: &HeaderMap, body: &[u8]) -> Option<Uuid> {
    let signature = headers
        .get(SIGNATURE)?
        .as_bytes()
        .strip_prefix(b"sha256=")?;
    hmac::verify(key, body, &hex::decode(signature).ok()?).ok()?;
    Uuid::try_parse_ascii(headers.get("x-github-delivery")?.as_bytes()).ok()
}

/// Stores all waiting requests with one statement. A request whose id is known gets no job.
async fn store(
    mut conn: PgConnection,
    deliveries: SharedQueue<Delivery>,
    to_forward: UnboundedSender<Job>,
) -> Result<(), BoxError> {
    let mut group = Vec::new();
    while deliveries
        .lock()
        .await
        .recv_many(&mut group, MAX_GROUP)
        .await
        > 0
    {
        let ids: Vec<Uuid> = group.iter().map(|it| it.id).collect();
        let headers: Vec<Vec<u8>> = group.iter().map(|it| header_lines(&it.headers)).collect();
        let bodies: Vec<&[u8]> = group.iter().map(|it| &it.body[..]).collect();
        let inserted: Vec<(Uuid, i64)> = sqlx::query_as(INSERT)
            .bind(ids)
            .bind(headers)
            .bind(bodies)
            .fetch_all(&mut conn)
            .await?;

        let mut job_ids: HashMap<Uuid, i64> = inserted.into_iter().collect();
        for Delivery {
            id,
            headers,
            body,
            committed,
        } in group.drain(..)
        {
            // The sender may have disconnected.
            let _ = committed.send(());
            if let Some(id) = job_ids.remove(&id) {
                to_forward.send(Job { id, headers, body })?;
            }
        }
    }
    Ok(())
}

fn header_lines(headers: &HeaderMap) -> Vec<u8> {
    let mut lines = Vec::with_capacity(1024);
    for (name, value) in headers {
        lines.extend_from_slice(name.as_str().as_bytes());
        lines.push(b':');
        lines.extend_from_slice(value.as_bytes());
        lines.push(b'\n');
    }
    lines
}

/// Forwards one request at a time over one connection.
async fn forward(
    to: SocketAddr,
    jobs: SharedQueue<Job>,
    to_delete: UnboundedSender<i64>,
) -> Result<(), BoxError> {
    let mut connection = connect(to).await?;
    loop {
        let Some(job) = jobs.lock().await.recv().await else {
            return Ok(());
        };
        let mut request = Request::post("/0").body(Full::new(job.body))?;
        *request.headers_mut() = job.headers;

        connection.ready().await?;
        let response = connection.send_request(request).await?;
        if !response.status().is_success() {
            return Err(format!("the destination responded with {}", response.status()).into());
        }
        response.into_body().collect().await?;
        to_delete.send(job.id)?;
    }
}

async fn delete(
    mut conn: PgConnection,
    mut finished: UnboundedReceiver<i64>,
) -> Result<(), BoxError> {
    let mut ids = Vec::new();
    while finished.recv_many(&mut ids, MAX_GROUP).await > 0 {
        sqlx::query(DELETE).bind(&ids).execute(&mut conn).await?;
        ids.clear();
        tokio::time::sleep(DELETE_INTERVAL).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::Signed;

    #[test]
    fn only_a_signed_body_is_accepted() {
        let key = hmac::Key::new(hmac::HMAC_SHA256, documents::SECRET.as_bytes());
        let signed = Signed::new(vec!["{}".to_owned()]).unwrap();
        let mut headers = signed.request(0).unwrap().headers().clone();

        assert!(verified_id(&key, &headers, b"{}").is_some());
        assert_eq!(verified_id(&key, &headers, b"{ }"), None);
        headers.remove(SIGNATURE);
        assert_eq!(verified_id(&key, &headers, b"{}"), None);
    }
}
