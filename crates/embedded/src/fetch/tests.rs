//! Tests the download against a local HTTP server with the layout of GitHub's releases.

use std::collections::{HashMap, VecDeque};
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use sha2::{Digest, Sha256};
use target_tuple::TARGET;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::{LOCK_FILE, STAGING, Source};
use crate::tests::{
    TestFolder, UNLOADABLE, assert_explains_missing_library, assert_mentions, prints_version,
    set_mode, write_programs,
};
use crate::{EmbeddedError, Options, find, folder};

/// No machine has this version installed, so the search always ends in a download.
const MAJOR: u32 = 99;
const TAGS: &str = "/api/git/matching-refs/tags/99";
/// Like GitHub, the server redirects requests for the archive.
const ARCHIVE: &str = "/storage/archive";
const CACHED_SERVER: &str = "cache/postgres/99.10.0/bin/postgres";

#[derive(Clone)]
enum Response {
    Body(Vec<u8>),
    Status(u16),
    Redirect(&'static str),
    /// Sends part of a body and closes the connection.
    Truncated,
    /// Sends part of a body and keeps the connection open.
    Stalled,
}

#[derive(Default)]
struct ServerState {
    /// The responses for each path, in order. The last one is repeated.
    responses: HashMap<String, VecDeque<Response>>,
    requests: Vec<String>,
}

impl ServerState {
    fn next_response(&mut self, path: &str) -> Response {
        self.requests.push(path.to_owned());
        match self.responses.get_mut(path) {
            Some(queue) if queue.len() > 1 => queue.pop_front().unwrap(),
            Some(queue) => queue[0].clone(),
            None => Response::Status(404),
        }
    }
}

async fn serve(mut stream: TcpStream, state: Arc<Mutex<ServerState>>) -> std::io::Result<()> {
    let mut lines = BufReader::new(&mut stream).lines();
    let request_line = lines.next_line().await?.unwrap_or_default();
    while lines
        .next_line()
        .await?
        .is_some_and(|header| !header.is_empty())
    {}

    let path = request_line.split(' ').nth(1).unwrap_or_default();
    let response = state.lock().unwrap().next_response(path);
    let (status, header, body): (u16, String, &[u8]) = match &response {
        Response::Body(body) => (200, format!("content-length: {}", body.len()), body),
        Response::Status(status) => (*status, "content-length: 0".to_owned(), b""),
        Response::Redirect(location) => (302, format!("location: {location}"), b""),
        Response::Truncated | Response::Stalled => (200, "content-length: 8".to_owned(), b"half"),
    };
    stream
        .write_all(
            format!("HTTP/1.1 {status} \r\nconnection: close\r\n{header}\r\n\r\n").as_bytes(),
        )
        .await?;
    stream.write_all(body).await?;

    if matches!(response, Response::Stalled) {
        std::future::pending::<()>().await;
    }
    Ok(())
}

fn archive_path(version: &str) -> String {
    format!("/releases/download/{version}/postgresql-{version}-{TARGET}.tar.gz")
}

fn checksum_path(version: &str) -> String {
    archive_path(version) + ".sha256"
}

struct Fixture {
    folder: TestFolder,
    url: String,
    state: Arc<Mutex<ServerState>>,
}

impl Fixture {
    /// Starts a server whose newest release is 99.10.0. The tag 99.11.0 has no files yet.
    async fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let fixture = Self {
            folder: TestFolder::new().await,
            url,
            state: Arc::default(),
        };

        let state = Arc::clone(&fixture.state);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&state)));
            }
        });

        let tags = ["99.10.0", "99.11.0", "99.12.0-rc1", "99.9.0", "990.20.0"];
        let tags = tags.map(|tag| serde_json::json!({ "ref": format!("refs/tags/{tag}") }));
        fixture.respond(TAGS, Response::Body(serde_json::to_vec(&tags).unwrap()));
        fixture.respond(&checksum_path("99.9.0"), Response::Body(vec![b'0'; 64]));
        fixture.respond(&archive_path("99.10.0"), Response::Redirect(ARCHIVE));
        fixture.publish_server(&prints_version(MAJOR));
        fixture
    }

    fn publish_server(&self, script: &str) {
        let build = self.folder.join("build");
        write_programs(&build.join("bin"), script);
        std::os::unix::fs::symlink("postgres", build.join("bin/postmaster")).unwrap();

        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        archive.follow_symlinks(false);
        archive
            .append_dir_all(format!("postgresql-99.10.0-{TARGET}"), &build)
            .unwrap();
        self.publish(archive.into_inner().unwrap().finish().unwrap());
        fs::remove_dir_all(build).unwrap();
    }

    fn publish(&self, archive: Vec<u8>) {
        let checksum = format!(
            "{}  postgresql.tar.gz\n",
            hex::encode(Sha256::digest(&archive))
        );
        self.respond(
            &checksum_path("99.10.0"),
            Response::Body(checksum.into_bytes()),
        );
        self.respond(ARCHIVE, Response::Body(archive));
    }

    fn respond(&self, path: &str, response: Response) {
        self.state
            .lock()
            .unwrap()
            .responses
            .insert(path.to_owned(), [response].into());
    }

    fn respond_once(&self, path: &str, response: Response) {
        self.state
            .lock()
            .unwrap()
            .responses
            .get_mut(path)
            .unwrap()
            .push_front(response);
    }

    fn requests(&self, path: &str) -> usize {
        self.state
            .lock()
            .unwrap()
            .requests
            .iter()
            .filter(|requested| *requested == path)
            .count()
    }

    fn options(&self, data: &str) -> Options {
        let source = Source {
            repository: self.url.clone(),
            api: format!("{}/api", self.url),
            use_environment: false,
            idle_timeout: Duration::from_secs(30),
            retry_delay: Duration::ZERO,
        };
        Options {
            fetch: true,
            source,
            ..self.folder.options(data)
        }
    }

    async fn obtain(&self, data: &str) -> Result<PathBuf, EmbeddedError> {
        obtain(&self.options(data)).await
    }

    fn cache_entries(&self) -> Vec<String> {
        let entries = fs::read_dir(self.folder.join("cache/postgres")).unwrap();
        let mut names: Vec<_> = entries
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        names.sort();
        names
    }
}

/// Returns the path of a server that has run successfully as the server's user.
async fn obtain(options: &Options) -> Result<PathBuf, EmbeddedError> {
    let (folder, account) = folder::prepare(options).await?;
    Ok(find::obtain(options, &folder, account, Some(MAJOR))
        .await?
        .program("postgres"))
}

#[tokio::test]
async fn the_newest_release_is_downloaded_once_for_all_data_folders() {
    let fixture = Fixture::new().await;

    let server = fixture.obtain("first").await.unwrap();
    assert_eq!(server, fixture.folder.join(CACHED_SERVER));
    assert!(server.with_file_name("postmaster").is_symlink());

    assert_eq!(fixture.obtain("second").await.unwrap(), server);
    assert_eq!(
        obtain(&fixture.folder.options("without-downloads"))
            .await
            .unwrap(),
        server
    );
    assert_eq!((fixture.requests(TAGS), fixture.requests(ARCHIVE)), (1, 1));
}

/// The strict umask also checks that root's download stays accessible to the server's user.
#[tokio::test]
async fn progress_is_visible_through_the_test_harness() {
    let _folder = TestFolder::new().await;
    let mut test = tokio::process::Command::new("sh");
    test.args([
        "-c",
        r#"umask 077; exec "$0" the_newest_release_is_downloaded_once"#,
    ]);
    test.arg(std::env::current_exe().unwrap())
        .env("HOOKGATE_TEST_PROGRESS", "1")
        .env_remove("RUST_TEST_NOCAPTURE");

    let output = test.output().await.unwrap();
    assert!(output.status.success(), "{output:?}");
    let stderr = String::from_utf8_lossy(&output.stderr);
    for expected in [
        "Downloading Postgres 99 from http://127.0.0.1",
        "100% of",
        "installed Postgres 99.10.0",
    ] {
        assert_mentions(&stderr, expected);
    }
}

#[tokio::test]
async fn concurrent_starts_share_one_download() {
    let fixture = Fixture::new().await;

    let (first, second, third) = tokio::join!(
        fixture.obtain("a"),
        fixture.obtain("b"),
        fixture.obtain("c")
    );

    for server in [first, second, third] {
        assert_eq!(server.unwrap(), fixture.folder.join(CACHED_SERVER));
    }
    assert_eq!(fixture.requests(ARCHIVE), 1);
}

#[tokio::test]
async fn transient_failures_are_retried() {
    let fixture = Fixture::new().await;
    fixture.respond_once(TAGS, Response::Status(502));
    fixture.respond_once(ARCHIVE, Response::Truncated);

    assert_eq!(
        fixture.obtain("data").await.unwrap(),
        fixture.folder.join(CACHED_SERVER)
    );
    assert_eq!((fixture.requests(TAGS), fixture.requests(ARCHIVE)), (2, 2));
}

#[tokio::test]
async fn a_stalled_download_times_out() {
    let fixture = Fixture::new().await;
    fixture.respond(ARCHIVE, Response::Stalled);
    let mut options = fixture.options("data");
    options.source.idle_timeout = Duration::from_millis(50);

    assert_mentions(&obtain(&options).await.unwrap_err(), "timed out");
}

#[tokio::test]
async fn an_interrupted_download_does_not_affect_the_next() {
    let fixture = Fixture::new().await;
    fixture.respond_once(ARCHIVE, Response::Stalled);
    let transfer_started = async {
        while fixture.requests(ARCHIVE) == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        result = fixture.obtain("data") => panic!("the stalled download ended: {result:?}"),
        () = transfer_started => {}
    }
    // This is what a process leaves if it is killed while unpacking.
    let leftover = fixture.folder.join(&format!(
        "cache/postgres/{STAGING}/postgresql-99.10.0-{TARGET}/bin"
    ));
    write_programs(&leftover, &prints_version(MAJOR));
    fs::write(leftover.join("partial"), "").unwrap();

    let server = fixture.obtain("data").await.unwrap();
    assert_eq!(server, fixture.folder.join(CACHED_SERVER));
    assert!(!server.with_file_name("partial").exists());
    assert_eq!(fixture.cache_entries(), ["99.10.0", LOCK_FILE]);
}

#[tokio::test]
async fn bad_responses_are_explained_and_install_nothing() {
    let checksum = checksum_path("99.10.0");
    let web_page = Response::Body(b"<html>".to_vec());
    let cases = [
        (TAGS, Response::Status(403), "rate limit"),
        (TAGS, web_page.clone(), "is not a list of tags"),
        (
            TAGS,
            Response::Body(b"[]".to_vec()),
            "has no Postgres 99 for",
        ),
        (&checksum, web_page, "is not a checksum"),
        (
            &checksum,
            Response::Body(vec![b'0'; 64]),
            "has the SHA-256 checksum",
        ),
        (ARCHIVE, Response::Status(503), "HTTP status 503"),
    ];
    for (path, response, expected) in cases {
        let fixture = Fixture::new().await;
        fixture.respond(path, response);

        assert_mentions(&fixture.obtain("data").await.unwrap_err(), expected);
        assert_eq!(fixture.cache_entries(), [LOCK_FILE]);
    }
}

#[tokio::test]
async fn an_unusable_archive_installs_nothing() {
    let fixture = Fixture::new().await;
    let empty = GzEncoder::new(Vec::new(), Compression::fast())
        .finish()
        .unwrap();

    for (archive, expected) in [
        (b"not gzip".to_vec(), "could not unpack"),
        (empty, "contains no Postgres server"),
    ] {
        fixture.publish(archive);

        assert_mentions(&fixture.obtain("data").await.unwrap_err(), expected);
        assert_eq!(fixture.cache_entries(), [LOCK_FILE]);
    }
}

#[tokio::test]
async fn a_server_that_lacks_a_library_is_explained_and_not_downloaded_again() {
    let fixture = Fixture::new().await;
    fixture.publish_server(UNLOADABLE);

    for _ in 0..2 {
        let error = fixture.obtain("data").await.unwrap_err();
        assert_explains_missing_library(&error);
        assert_eq!(
            error
                .to_string()
                .matches("`apt-get install libxml2`")
                .count(),
            1,
            "{error}"
        );
    }
    assert_eq!(fixture.requests(ARCHIVE), 1);
}

#[tokio::test]
async fn a_deleted_program_is_downloaded_again() {
    let fixture = Fixture::new().await;
    let initdb = fixture
        .obtain("data")
        .await
        .unwrap()
        .with_file_name("initdb");
    fs::remove_file(&initdb).unwrap();

    fixture.obtain("data").await.unwrap();
    assert!(initdb.is_file());
}

#[tokio::test]
async fn a_server_in_the_data_folder_is_preferred() {
    let fixture = Fixture::new().await;
    write_programs(
        &fixture.folder.join("cache/postgres/99.10.0/bin"),
        &prints_version(MAJOR),
    );
    let programs = fixture.folder.join("data/server/99.1.0/bin");
    write_programs(&programs, &prints_version(MAJOR));

    assert_eq!(
        fixture.obtain("data").await.unwrap(),
        programs.join("postgres")
    );
    assert_eq!(fixture.requests(TAGS), 0);
}

#[tokio::test]
async fn without_a_usable_cache_the_data_folder_is_used() {
    let fixture = Fixture::new().await;
    // An ordinary user can't write here. Root can, but its server's user can't enter.
    fs::create_dir(fixture.folder.join("cache")).unwrap();
    set_mode(&fixture.folder.join("cache"), 0o500);

    assert_eq!(
        fixture.obtain("data").await.unwrap(),
        fixture.folder.join("data/server/99.10.0/bin/postgres")
    );
}

#[tokio::test]
async fn nothing_is_downloaded_if_disabled_or_if_pg_bin_is_set() {
    let fixture = Fixture::new().await;

    obtain(&Options {
        fetch: false,
        ..fixture.options("data")
    })
    .await
    .unwrap_err();
    obtain(&Options {
        pg_bin: Some(fixture.folder.join("none")),
        ..fixture.options("data")
    })
    .await
    .unwrap_err();
    assert_eq!(fixture.requests(TAGS), 0);
}
