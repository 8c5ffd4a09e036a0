//! Every kind of handler gets an event's method, subpath, query, caller and tenant, and none of the URL's credentials.

use std::process::Stdio;

use hmac::{Hmac, KeyInit, Mac};
use hookgate::{Context, HandlerError, Raw, Running, on};
use hookgate_providers::{Headers, Locate, Places, Request, Secret, Unsigned, find, place, sign};
use serde_json::{Value, json};
use sha2::Sha256;
use tokio::sync::mpsc::unbounded_channel;

use super::{TOKEN, all_done, command, forward, operate, replay_first, send, source, url};
use crate::support::destination::{Destination, ForwardedRequest};
use crate::support::gateway::{client, start};
use crate::support::operator::get;
use crate::support::postgres::{database, fresh_folder};
use crate::support::proxy::Proxy;
use crate::support::rows::{count, tables_with};
use crate::support::work::execute;

const PULL: &str = "[[pull]]\nname = 'agent'\nfrom = 'in'\n";
const FORM: &str = "application/x-www-form-urlencoded";
const URL_KEY: &str = "0123456789abcdef0123";

/// Sends an inbound SMS by GET, as Vonage does. Returns the query without its signature.
async fn sms(gateway: &Running, text: &str, nonce: &str) -> String {
    let now = chrono::Utc::now().timestamp();
    let query =
        format!("keyword=STOP&messageId=0A01&nonce={nonce}&text={text}&timestamp={now}&type=text");
    let mac = Hmac::<Sha256>::new_from_slice(TOKEN.as_bytes())
        .unwrap()
        .chain_update(format!("&{query}"));
    let signature = hex::encode(mac.finalize().into_bytes());
    send(client().get(url(gateway, &format!("/in/in?sig={signature}&{query}")))).await;
    query
}

/// The headers `hookgate-method`, `-path`, `-query`, `-caller` and `-tenant`. A missing one is empty.
fn told(arrived: &ForwardedRequest) -> [String; 5] {
    ["method", "path", "query", "caller", "tenant"].map(|name| {
        arrived
            .header(&format!("hookgate-{name}"))
            .unwrap_or_default()
    })
}

async fn pulled(gateway: &Running) -> Value {
    operate(gateway, "pull/agent/claim", json!({ "claim": "1" })).await["jobs"][0].clone()
}

#[tokio::test]
async fn an_event_by_get_reaches_every_kind_of_handler_as_a_form() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let (seen, mut raw) = unbounded_channel();
    let rust = on("in", &["*"])
        .name("rust")
        .run(move |Raw(bytes): Raw, _: &mut Context| {
            let _ = seen.send(bytes);
            async { Ok::<(), HandlerError>(()) }
        });
    let more = source("in", "vonage-sms", "") + &forward("in", &app) + PULL;
    let gateway = start(&database, &more, vec![rust]).await;
    // The text makes the request longer than servers allow a header to be.
    let query = sms(&gateway, &"a".repeat(12_000), "1").await;
    let arrived = app.next().await;
    assert!(
        arrived.body == query,
        "the body has {} bytes",
        arrived.body.len()
    );
    assert_eq!(arrived.header("content-type").as_deref(), Some(FORM));
    assert_eq!(told(&arrived), ["GET", "", "", "", ""]);
    assert!(raw.recv().await.unwrap() == query);
    let job = pulled(&gateway).await;
    assert!(job["body"] == query && job["query"] == query);
    assert_eq!(
        (&job["method"], &job["content_type"]),
        (&json!("GET"), &json!(FORM))
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn operators_find_an_event_by_get_by_the_document_in_its_query() {
    let gateway = start(&database().await, &source("in", "gitea", ""), vec![]).await;
    let mac = Hmac::<Sha256>::new_from_slice(TOKEN.as_bytes())
        .unwrap()
        .chain_update(r#"{"ref":"main"}"#);
    let request = client().get(url(&gateway, "/in/in?payload=%7B%22ref%22%3A%22main%22%7D"));
    send(request.header(
        "x-gitea-signature",
        hex::encode(mac.finalize().into_bytes()),
    ))
    .await;
    let found = get(
        &gateway,
        "deliveries?pointer=/ref&equals=main&after=2020-01-01T00:00:00Z",
    )
    .await;
    let id = found["items"][0]["id"]
        .as_str()
        .unwrap_or_else(|| panic!("{found}"));
    assert_eq!(
        get(&gateway, &format!("deliveries/{id}")).await["body"]["parsed"],
        true
    );
    gateway.shutdown().await;
}

#[tokio::test]
async fn events_by_get_that_share_an_id_differ_by_their_queries() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let gateway = start(
        &database,
        &(source("in", "vonage-sms", "") + &forward("in", &app)),
        vec![],
    )
    .await;
    sms(&gateway, "one", "1").await;
    app.next().await;
    sms(&gateway, "one", "signed-again").await;
    let other = sms(&gateway, "two", "3").await;
    assert_eq!(count(&database.pool().await, "deliveries").await, 2);
    assert_eq!(app.next().await.body, other);
    gateway.shutdown().await;
}

#[tokio::test]
async fn conditions_and_typed_handlers_read_a_json_document_from_the_query() {
    let (seen, mut documents) = unbounded_channel();
    let typed = on("in", &["*"])
        .name("typed")
        .run(move |document: Value, _: &mut Context| {
            let _ = seen.send(document);
            async { Ok::<(), HandlerError>(()) }
        });
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let more =
        source("in", "gitea", "") + &forward("in", &app) + "when = [{ json = '/n', equals = 7 }]\n";
    let gateway = start(&database, &more, vec![typed]).await;
    let to = url(&gateway, "/in/in?unsigned=1&payload=%7B%22n%22%3A7%7D");
    let unsigned = Unsigned {
        method: "GET",
        url: &to,
        headers: &Headers::new(),
        body: b"",
        id: "1",
        now: 0,
    };
    let headers = sign(
        find("gitea").unwrap(),
        &unsigned,
        &Secret::new(TOKEN).unwrap(),
    )
    .unwrap();
    send(
        headers
            .iter()
            .fold(client().get(&to), |request, (name, value)| {
                request.header(name, value)
            }),
    )
    .await;
    assert_eq!(app.next().await.body, "payload=%7B%22n%22%3A7%7D");
    assert_eq!(documents.recv().await, Some(json!({ "n": 7 })));
    gateway.shutdown().await;
}

/// Sends a GET request to the source `in`, signed as `provider` does.
async fn get_signed(gateway: &Running, provider: &str, query: &str) {
    let target = format!("/in/in?{query}");
    let public = format!("https://hooks.example.com{target}");
    let unsigned = Unsigned {
        method: "GET",
        url: &public,
        headers: &Headers::new(),
        body: b"",
        id: "1",
        now: 0,
    };
    let headers = sign(
        find(provider).unwrap(),
        &unsigned,
        &Secret::new(TOKEN).unwrap(),
    )
    .unwrap();
    let request = client().get(url(gateway, &target));
    send(headers.iter().fold(request, |request, (name, value)| {
        request.header(name, value)
    }))
    .await;
}

#[tokio::test]
async fn an_event_by_get_has_the_type_id_and_key_of_its_form() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let twilio = source("in", "twilio", "public_url = 'https://hooks.example.com'");
    let gateway = start(
        &database,
        &(twilio + &forward("in", &app) + "events = ['received']\n"),
        vec![],
    )
    .await;
    let query = "Body=PAY&MessageSid=SM1&SmsStatus=received";
    get_signed(&gateway, "twilio", query).await;
    get_signed(&gateway, "twilio", query).await;
    assert_eq!(app.next().await.body, query);
    let pool = database.pool().await;
    assert_eq!(count(&pool, "deliveries").await, 1);
    let key = sqlx::query_scalar("select ordering_key from hookgate.deliveries");
    let key: Option<String> = key.fetch_one(&pool).await.unwrap();
    assert_eq!(key.as_deref(), Some("SM1"));
    gateway.shutdown().await;
}

#[test]
fn ordering_keys_are_read_from_a_document_in_the_query() {
    let (gitea, headers) = (find("gitea").unwrap(), Headers::new());
    let url = "/in/in?payload=%7B%22ref%22%3A%22main%22%2C%22repository%22%3A%7B%22id%22%3A7%7D%7D";
    let request = Request {
        method: "GET",
        url,
        headers: &headers,
        body: b"",
    };
    assert_eq!(
        gitea.claimed_events(&request)[0].ordering_key.as_deref(),
        Some("7/main")
    );
    let own = Places {
        ordering_key: &[Locate::Json("/ref")],
        version: &[],
    };
    assert_eq!(
        place(gitea, &request, &[None], &[own])[0][0]
            .ordering_key
            .as_deref(),
        Some("main")
    );
}

#[tokio::test]
async fn a_command_has_its_real_query_caller_and_tenant_despite_forged_headers() {
    let (database, mut app) = (database().await, Destination::answering(&[]).await);
    let more = source("in", "api", "tenant = 'acme'") + &forward("in", &app) + PULL;
    let (seen, mut deliveries) = unbounded_channel();
    let rust = on("in", &["*"])
        .name("rust")
        .run(move |_: Raw, cx: &mut Context| {
            let _ = seen.send(cx.delivery().clone());
            async { Ok::<(), HandlerError>(()) }
        });
    let gateway = start(&database, &more, vec![rust]).await;
    let query = format!("dry_run=true&token=tok_1&note=a%20b+{}", "c".repeat(2000));
    let forged = [
        "hookgate-caller",
        "hookgate_caller",
        "hookgate-tenant",
        "hookgate-query",
    ];
    let request =
        command(&gateway, &format!("/in/in/refund?{query}"), "k").header("x-reason", "late");
    send(
        forged
            .iter()
            .fold(request, |request, name| request.header(*name, "forged")),
    )
    .await;
    let arrived = app.next().await;
    assert_eq!(
        told(&arrived),
        ["POST", "/refund", &query, "support-bot", "acme"]
    );
    assert!(arrived.headers.iter().all(|(_, value)| value != b"forged"));
    let given = deliveries.recv().await.unwrap();
    let parts = [
        Some(given.method()),
        given.path(),
        given.query(),
        given.caller(),
        given.tenant(),
    ];
    assert_eq!(
        parts,
        ["POST", "/refund", &query, "support-bot", "acme"].map(Some)
    );
    let job = pulled(&gateway).await;
    let members = ["method", "path", "query", "caller", "tenant"]
        .map(|name| job[name].as_str().unwrap_or_default());
    assert_eq!(members, ["POST", "/refund", &query, "support-bot", "acme"]);
    assert_eq!(job["headers"]["x-reason"], "late");
    assert!(
        !job.to_string().contains("forged") && !job.to_string().contains(TOKEN),
        "{job}"
    );
    gateway.shutdown().await;
}

#[tokio::test]
#[ignore = "system: waits through an outage"]
async fn a_sealed_spooled_request_keeps_its_path_and_query_but_not_its_credentials() {
    let (database, mut app, folder) = (
        database().await,
        Destination::answering(&[]).await,
        fresh_folder(),
    );
    let ((proxy, through), pool) = (Proxy::before(&database).await, database.pool().await);
    let key = format!("{}=", "A".repeat(43));
    let more = format!(
        "[intake]\nlog = 'local'\nfolder = {folder:?}\n[secrets]\nseal_payloads = true\nsealing_key = {{ literal = {key:?} }}\n{}{}",
        source(
            "in",
            "azure-event-grid",
            &format!("tenant = 'acme'\nsubpaths = true\nurl_key = {{ literal = {URL_KEY:?} }}")
        ),
        forward("in", &app)
    );
    let gateway = start(&through, &more, vec![]).await;
    proxy.cut();
    let target = format!(
        "/in/in/{URL_KEY}/eu/1?author=private-word&c%6fde={TOKEN}&Access_Token={TOKEN}&flag"
    );
    let request = client()
        .post(url(&gateway, &target))
        .header("hookgate-caller", "forged");
    send(request.json(&json!([{ "id": "1", "eventType": "a" }]))).await;
    proxy.open();
    let expected = ["POST", "/eu/1", "author=private-word&flag", "", "acme"];
    assert_eq!(told(&app.next().await), expected);
    // The source's next provider does not know that `code` was a credential.
    execute(
        &pool,
        "update hookgate.sources set provider = 'github' where name = 'in'",
    )
    .await;
    replay_first(&gateway, &pool).await;
    assert_eq!(told(&app.next().await), expected);
    all_done(&pool).await;
    assert_eq!(
        tables_with(&pool, "private-word").await,
        Vec::<String>::new()
    );
    gateway.shutdown().await;
    let _ = std::fs::remove_dir_all(folder);
}

#[tokio::test(flavor = "multi_thread")]
async fn listen_posts_the_same_request_as_a_forward() {
    let database = database().await;
    let gateway = start(
        &database,
        &(source("in", "vonage-sms", "") + &source("pay", "api", "tenant = 'acme'")),
        vec![],
    )
    .await;
    let query = sms(&gateway, "hello", "1").await;
    send(command(&gateway, "/in/pay/refund?dry_run=true", "k")).await;
    let heard = async |source: &str| {
        let mut local = Destination::answering(&[]).await;
        let api = format!("http://{}", gateway.operator_addr().unwrap());
        let mut listen = tokio::process::Command::new(env!("CARGO_BIN_EXE_hookgate"));
        listen.args([
            "listen",
            "--source",
            source,
            "--since",
            "1h",
            "--to",
            &local.url(),
            "--api",
            &api,
        ]);
        let _listening = listen
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .expect("listen starts");
        local.next().await
    };
    let arrived = heard("in").await;
    assert_eq!(
        (arrived.header("content-type").as_deref(), &*arrived.body),
        (Some(FORM), query.as_bytes())
    );
    assert_eq!(told(&arrived), ["GET", "", &query, "", ""]);
    assert_eq!(
        told(&heard("pay").await),
        ["POST", "/refund", "dry_run=true", "support-bot", "acme"]
    );
    gateway.shutdown().await;
}
