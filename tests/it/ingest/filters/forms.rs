//! Conditions on forms, at a source that takes a plain token.

use std::collections::BTreeMap;

use hookgate::Running;
use hookgate::config::{Mode, Settings};
use serde_json::Value;

use crate::support::destination::Destination;
use crate::support::gateway::{client, gateway_builder, toml};
use crate::support::postgres::{TestDatabase, database};

const FORM: &str = "application/x-www-form-urlencoded";
const SOURCE: &str = "[source.ci]\nprovider = 'token'\nsecrets = [{ literal = 'tok-3f9a' }]\n";

async fn start(database: &TestDatabase, more: &str) -> Running {
    let settings = Settings::from_toml(&toml(database, more), &BTreeMap::new(), Mode::Dev).unwrap();
    gateway_builder().settings(settings).start().await.unwrap()
}

fn forward(to: &Destination, more: &str) -> String {
    format!(
        "[[forward]]\nname = 'app'\nfrom = 'ci'\nsign = 'none'\nto = '{}'\n{more}\n",
        to.url()
    )
}

#[tokio::test]
async fn an_ambiguous_form_is_filtered_only_if_no_interpretation_matches() {
    let (database, app) = (database().await, Destination::answering(&[]).await);
    let when = "when = { form = 'subject', prefix = 'Bücher' }";
    let gateway = start(&database, &format!("{SOURCE}{}", forward(&app, when))).await;
    let url = format!(
        "http://{}/in/ci?token=tok-3f9a&subject=other",
        gateway.ingest_addr().unwrap()
    );
    let (latin, parts) = (
        format!("{FORM}; charset=iso-8859-1"),
        "multipart/form-data; boundary=b",
    );
    let part = |subject: &str| {
        format!("--b\r\nContent-Disposition: form-data; name=\"subject\"\r\n\r\n{subject}\r\n")
    };
    for (content_type, body, expected) in [
        (
            FORM,
            "subject=B%C3%BCcher&Subject=B%C3%BCcher".to_owned(),
            "accepted",
        ),
        (FORM, "subject=News&Subject=News".to_owned(), "filtered"),
        (
            FORM,
            "subject=B%C3%BCcher&subject=News".to_owned(),
            "accepted",
        ),
        (FORM, "subject=Ads&Subject=News".to_owned(), "filtered"),
        (FORM, "subject=B%E4cker".to_owned(), "accepted"),
        (&latin, "subject=B%E4cker".to_owned(), "filtered"),
        (&latin, "subject=B%FCcher".to_owned(), "accepted"),
        (parts, part("Bücher") + "--b--", "accepted"),
        (parts, part("News") + "--b--", "filtered"),
        (
            parts,
            part("Bücher").replacen(
                "\"\r\n",
                "\"\r\nContent-Type: text/plain; charset=US-ASCII\r\n",
                1,
            ) + "--b--",
            "accepted",
        ),
        (parts, part("News"), "accepted"),
        ("application/json", "{}".to_owned(), "filtered"),
    ] {
        let request = client()
            .post(&url)
            .header("content-type", content_type)
            .body(body.clone());
        let answer: Value = request.send().await.unwrap().json().await.unwrap();
        assert_eq!(answer["status"], expected, "{content_type} {body}");
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn a_token_is_accepted_only_where_token_in_says_and_is_not_stored_or_forwarded() {
    let bearer = ("", "authorization", "Bearer tok-3f9a");
    let places = [
        bearer,
        ("?t%6Fken=tok-3f9a&n=1", "x", "1"),
        ("", "x-ci", "tok-3f9a"),
        ("?pass=tok-3f9a", "x", "1"),
    ];
    let database = database().await;
    let pool = database.pool().await;
    for (option, taken) in [
        ("", 0..2),
        ("token_in = 'header:X-CI'", 2..3),
        ("token_in = 'query:pass'", 3..4),
    ] {
        let mut app = Destination::answering(&[]).await;
        let gateway = start(
            &database,
            &format!("{SOURCE}{option}\n{}", forward(&app, "")),
        )
        .await;
        for (index, (query, name, value)) in places.into_iter().enumerate() {
            let url = format!("http://{}/in/ci{query}", gateway.ingest_addr().unwrap());
            let status = client()
                .post(url)
                .header(name, value)
                .body("{}")
                .send()
                .await
                .unwrap()
                .status();
            assert_eq!(
                status,
                if taken.contains(&index) { 200 } else { 401 },
                "{option}: {query} {name}"
            );
            if status == 200 {
                let got = app.next().await;
                let passed =
                    ["authorization", "x-ci", "hookgate-query"].map(|name| got.header(name));
                assert_eq!(passed, [None, None, (index == 1).then(|| "n=1".to_owned())]);
            }
        }
        gateway.shutdown().await;
    }
    let query = "select target || encode(headers, 'escape') from hookgate.deliveries";
    let stored: Vec<String> = sqlx::query_scalar(query).fetch_all(&pool).await.unwrap();
    assert!(
        stored.len() == 4 && !stored.concat().contains("tok-3f9a"),
        "{stored:?}"
    );
}

#[tokio::test]
async fn token_requests_with_another_query_conflict_and_proxy_headers_do_not_leak_the_token() {
    let (database, app) = (database().await, Destination::answering(&[]).await);
    let gateway = start(
        &database,
        &format!("{SOURCE}\nsubpaths = true\n{}", forward(&app, "")),
    )
    .await;
    let calls = [
        ("?env=a&token=tok-3f9a", "accepted"),
        ("?env=a", "duplicate"),
        ("?env=b", "conflict"),
        ("/b?env=a", "conflict"),
    ];
    for (query, expected) in calls {
        let request = client().post(format!(
            "http://{}/in/ci{query}",
            gateway.ingest_addr().unwrap()
        ));
        let request = match query.contains("token") {
            true => request.header("x-original-uri", format!("/in/ci{query}")),
            false => request.header("authorization", "bearer tok-3f9a"),
        };
        let answer: Value = request
            .header("idempotency-key", "1")
            .body("{}")
            .send()
            .await
            .unwrap()
            .json()
            .await
            .unwrap();
        assert_eq!(answer["status"], expected, "{query}");
    }
    assert_eq!(
        crate::support::rows::tables_with(&database.pool().await, "tok-3f9a").await,
        [""; 0]
    );
}
