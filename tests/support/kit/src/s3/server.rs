//! A small S3 in this process: <https://docs.aws.amazon.com/AmazonS3/latest/API/API_Operations_Amazon_Simple_Storage_Service.html>.
//!
//! It checks a request's key id and region, but not its signature. It has a thread of its own, so that a test may block.
//! Names are whole keys, such as `intake/…`.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use chrono::{DateTime, SecondsFormat, Utc};
use http::{Method, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use percent_encoding::percent_decode_str;
use tokio::sync::{oneshot, watch};
use tokio_util::sync::CancellationToken;

pub(super) const BUCKET: &str = "hooks";
/// Every id that begins with this one is accepted. It may have `_` for `-`, which STS's ids never have.
pub(super) const KEY_ID: &str = "test-key";
pub(super) const SECRET_KEY: &str = "q7Zr1kPw0vXn4TgB9sLd2HyM6cJf8aUe";
pub(super) const REGION: &str = "us-east-1";

/// The table `[s3]` for a server. Its secret is put into `folder`, because `serve` takes none from its file.
pub(super) fn section(endpoint: &str, folder: &std::path::Path) -> String {
    let file = folder.join("secret_access_key");
    if !file.exists() {
        std::fs::write(&file, SECRET_KEY).expect("write the secret");
    }
    format!(
        "[s3]\nendpoint = \"{endpoint}\"\nregion = \"{REGION}\"\naccess_key_id = \"{KEY_ID}\"\n\
         secret_access_key = {{ file = \"{}\" }}\n",
        file.display()
    )
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    Put,
    Get,
    Delete,
    List,
}

#[derive(Debug, Clone)]
pub struct Request {
    pub action: Action,
    /// The object's name, or the prefix of a listing.
    pub name: String,
    pub key_id: String,
    pub session_token: Option<String>,
    /// The headers `x-amz-server-side-encryption` and `x-amz-server-side-encryption-aws-kms-key-id`.
    pub encryption: [Option<String>; 2],
}

/// What happens to one request. The client repeats a request once if it fails at once with 5xx or without an answer.
#[derive(Debug, Clone)]
pub enum Fault {
    /// It is refused with this status and error code, such as `(403, "AccessDenied")` or `(503, "SlowDown")`.
    Refuse(u16, &'static str),
    /// It is never carried out or answered.
    Hang,
    /// It is carried out, and its connection is closed without an answer.
    LoseAnswer,
    /// It is carried out after this time.
    Delay(Duration),
    /// It is carried out once the token is cancelled.
    Hold(CancellationToken),
    /// It is carried out, and answered once the token is cancelled.
    HoldAnswer(CancellationToken),
}

/// A way in which a store can be unfit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quirk {
    Versioning,
    /// The answer to a write has a version, though none is kept. That alone is no fault.
    NumbersWrites,
    ListsBackwards,
    /// Listings leave out the object that was written last.
    ListsLate,
    /// A page of a listing has two objects instead of 1,000. That alone is no fault.
    ShortPages,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Line {
    Open,
    Stopped,
    Frozen,
}

type Faults = Arc<Mutex<dyn FnMut(&Request) -> Option<Fault> + Send>>;

#[derive(Default)]
struct State {
    objects: BTreeMap<String, (Bytes, DateTime<Utc>)>,
    written_last: String,
    requests: Vec<Request>,
    faults: Option<Faults>,
    quirks: Vec<Quirk>,
}

/// A running server. Ends when dropped.
pub struct S3 {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
    line: watch::Sender<Line>,
    folder: tempfile::TempDir,
    _running: oneshot::Sender<()>,
}

impl S3 {
    pub async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .expect("listen");
        let (address, listener) = (listener.local_addr().unwrap(), listener.into_std().unwrap());
        let (state, line) = (
            Arc::<Mutex<State>>::default(),
            watch::Sender::new(Line::Open),
        );
        let (running, dropped) = oneshot::channel();
        let serving = serve(listener, Arc::clone(&state), line.subscribe());
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.spawn(serving);
            let _ = runtime.block_on(dropped);
        });
        Self {
            address,
            state,
            line,
            folder: tempfile::tempdir().unwrap(),
            _running: running,
        }
    }

    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The table `[s3]`, with static keys.
    pub fn section(&self) -> String {
        section(&self.endpoint(), self.folder.path())
    }

    /// The names that begin with `prefix`, in order. Like the next three, it works while the server is stopped.
    /// Leaves out the objects that say whose the others are.
    pub fn names(&self, prefix: &str) -> Vec<String> {
        let is_meant =
            |name: &&String| name.starts_with(prefix) && !name.contains("/_hookgate-owner");
        self.state()
            .objects
            .keys()
            .filter(is_meant)
            .cloned()
            .collect()
    }

    pub fn get(&self, name: &str) -> Option<Bytes> {
        self.state()
            .objects
            .get(name)
            .map(|(bytes, _)| bytes.clone())
    }

    pub fn put(&self, name: &str, bytes: impl Into<Bytes>) {
        self.put_at(name, bytes, Utc::now());
    }

    pub fn put_at(&self, name: &str, bytes: impl Into<Bytes>, modified: DateTime<Utc>) {
        self.state()
            .objects
            .insert(name.to_owned(), (bytes.into(), modified));
    }

    pub fn remove(&self, name: &str) {
        self.state().objects.remove(name);
    }

    /// Closes all connections at once, new ones too.
    pub fn stop(&self) {
        self.line.send_replace(Line::Stopped);
    }

    /// Lets requests wait.
    pub fn freeze(&self) {
        self.line.send_replace(Line::Frozen);
    }

    pub fn resume(&self) {
        self.line.send_replace(Line::Open);
    }

    /// Asks `decide` about every request from now on, in place of an earlier closure.
    pub fn fault(&self, decide: impl FnMut(&Request) -> Option<Fault> + Send + 'static) {
        self.state().faults = Some(Arc::new(Mutex::new(decide)));
    }

    pub fn quirk(&self, quirk: Quirk) {
        self.state().quirks.push(quirk);
    }

    /// Ends all faults and quirks.
    pub fn heal(&self) {
        let mut state = self.state();
        (state.faults, state.quirks) = (None, Vec::new());
    }

    /// Every request so far.
    pub fn requests(&self) -> Vec<Request> {
        self.state().requests.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}

async fn serve(
    listener: std::net::TcpListener,
    state: Arc<Mutex<State>>,
    line: watch::Receiver<Line>,
) {
    let listener = tokio::net::TcpListener::from_std(listener).unwrap();
    while let Ok((stream, _)) = listener.accept().await {
        let _ = stream.set_nodelay(true);
        let (state, line, mut stopped) = (Arc::clone(&state), line.clone(), line.clone());
        let service = hyper::service::service_fn(move |request| {
            answer(request, Arc::clone(&state), line.clone())
        });
        tokio::spawn(async move {
            tokio::select! {
                biased;
                _ = stopped.wait_for(|line| *line == Line::Stopped) => {}
                _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service) => {}
            }
        });
    }
}

type Answer = Response<Full<Bytes>>;

async fn answer(
    request: http::Request<Incoming>,
    state: Arc<Mutex<State>>,
    mut line: watch::Receiver<Line>,
) -> io::Result<Answer> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(io::Error::other)?.to_bytes();
    line.wait_for(|line| *line == Line::Open)
        .await
        .map(drop)
        .map_err(io::Error::other)?;
    let url = reqwest::Url::parse(&format!("http://s3{}", head.uri)).map_err(io::Error::other)?;
    let query: BTreeMap<String, String> = url.query_pairs().into_owned().collect();
    let path = percent_decode_str(&head.uri.path()[1..]).decode_utf8_lossy();
    let (bucket, name) = path.split_once('/').unwrap_or((&path, ""));
    let header = |name: &str| head.headers.get(name).and_then(|value| value.to_str().ok());
    let scope = header("authorization")
        .and_then(|text| text.split_once("Credential="))
        .unwrap_or_default()
        .1;
    let scope: Vec<&str> = scope.split('/').collect();
    let (action, name) = match (&head.method, name) {
        _ if !scope[0].replace('_', "-").starts_with(KEY_ID) => {
            return Ok(refusal(403, "InvalidAccessKeyId", ""));
        }
        _ if scope.get(2) != Some(&REGION) => {
            return Ok(refusal(
                400,
                "AuthorizationHeaderMalformed",
                &format!("<Region>{REGION}</Region>"),
            ));
        }
        _ if bucket != BUCKET => return Ok(refusal(404, "NoSuchBucket", "")),
        (&Method::GET, "") => (Action::List, query.get("prefix").map_or("", String::as_str)),
        (&Method::GET, _) => (Action::Get, name),
        (&Method::PUT, _) => (Action::Put, name),
        (&Method::DELETE, _) => (Action::Delete, name),
        _ => return Ok(refusal(501, "NotImplemented", "")),
    };
    let session_token = header("x-amz-security-token").map(str::to_owned);
    let encryption = ["", "-aws-kms-key-id"]
        .map(|end| header(&format!("x-amz-server-side-encryption{end}")).map(str::to_owned));
    let request = Request {
        action,
        name: name.to_owned(),
        key_id: scope[0].to_owned(),
        session_token,
        encryption,
    };
    state.lock().unwrap().requests.push(request.clone());
    // The closure may call the server's methods, so the state is not locked while it runs.
    let faults = state.lock().unwrap().faults.clone();
    let fault = faults.and_then(|decide| decide.lock().unwrap()(&request));
    match &fault {
        Some(Fault::Refuse(status, code)) => return Ok(refusal(*status, code, "")),
        Some(Fault::Hang) => std::future::pending().await,
        Some(Fault::Delay(time)) => tokio::time::sleep(*time).await,
        Some(Fault::Hold(until)) => until.cancelled().await,
        _ => {}
    }
    let answer = state.lock().unwrap().carry_out(&request, &query, body);
    match &fault {
        Some(Fault::LoseAnswer) => return Err(io::ErrorKind::ConnectionReset.into()),
        Some(Fault::HoldAnswer(until)) => until.cancelled().await,
        _ => {}
    }
    Ok(answer)
}

impl State {
    fn carry_out(
        &mut self,
        request: &Request,
        query: &BTreeMap<String, String>,
        body: Bytes,
    ) -> Answer {
        let (name, mut answer) = (&request.name, Response::builder().header("etag", "\"0\""));
        let body = match request.action {
            Action::Put => {
                self.objects.insert(name.clone(), (body, Utc::now()));
                self.written_last.clone_from(name);
                if self.has(Quirk::Versioning) || self.has(Quirk::NumbersWrites) {
                    answer = answer.header("x-amz-version-id", "1");
                }
                Bytes::new()
            }
            Action::Get => {
                let Some((bytes, modified)) = self.objects.get(name) else {
                    return refusal(404, "NoSuchKey", "");
                };
                answer =
                    answer.header("last-modified", httpdate::fmt_http_date((*modified).into()));
                answer = answer.header("content-length", bytes.len());
                if self.has(Quirk::Versioning) {
                    answer = answer.header("x-amz-version-id", "1");
                }
                bytes.clone()
            }
            Action::Delete => {
                self.objects.remove(name);
                answer = answer.status(204);
                Bytes::new()
            }
            Action::List => self
                .page(
                    name,
                    query.get("continuation-token").or(query.get("start-after")),
                )
                .into(),
        };
        answer.body(body.into()).unwrap()
    }

    fn page(&self, prefix: &str, after: Option<&String>) -> String {
        let size = if self.has(Quirk::ShortPages) { 2 } else { 1000 };
        let mut matching = (self.objects.iter())
            .filter(|(name, _)| name.starts_with(prefix) && Some(*name) > after)
            .filter(|(name, _)| !self.has(Quirk::ListsLate) || **name != self.written_last);
        let mut page: Vec<_> = matching.by_ref().take(size).collect();
        let escaped = |name: &str| name.replace('&', "&amp;").replace('<', "&lt;");
        let mut xml = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<ListBucketResult>".to_owned();
        if let Some((last, _)) = matching.next().and(page.last()) {
            xml += &format!(
                "<NextContinuationToken>{}</NextContinuationToken>",
                escaped(last)
            );
        }
        if self.has(Quirk::ListsBackwards) {
            page.reverse();
        }
        for (name, (bytes, modified)) in page {
            let (name, size, time) = (
                escaped(name),
                bytes.len(),
                modified.to_rfc3339_opts(SecondsFormat::Millis, true),
            );
            xml += &format!(
                "<Contents><Key>{name}</Key><LastModified>{time}</LastModified><Size>{size}</Size></Contents>"
            );
        }
        xml + "</ListBucketResult>"
    }

    fn has(&self, quirk: Quirk) -> bool {
        self.quirks.contains(&quirk)
    }
}

fn refusal(status: u16, code: &str, more: &str) -> Answer {
    Response::builder()
        .status(status)
        .body(format!("<Error><Code>{code}</Code>{more}</Error>").into())
        .unwrap()
}
