//! Sign-in by the headers of a proxy.

use reqwest::RequestBuilder;
use serde_json::json;

use super::{GROUPS, Site, ask};
use crate::support::gateway::client;
use crate::support::postgres::database;
use crate::support::rows::count;

const PROXY: &str = "[operator.proxy]\npeers = ['127.0.0.1']\nuser_header = 'Remote-User'\n\
                     groups_header = 'remote-groups'\nlogout_url = '/out'\n";

fn by(request: RequestBuilder, groups: &str) -> RequestBuilder {
    request
        .header("remote-user", "anna")
        .header("remote-groups", groups)
}

#[tokio::test(flavor = "multi_thread")]
async fn identity_headers_are_trusted_only_from_the_proxy_and_groups_set_the_role() {
    let database = database().await;
    let site = Site::start(&database, &format!("{PROXY}{GROUPS}")).await;
    let session = || site.get("/api/v1/session");
    let shown = ask(by(session(), "choir, on-call,staff")).await.json;
    assert_eq!(
        [&shown["name"], &shown["role"], &shown["logout_url"]],
        ["anna@proxy", "operate", "/out"]
    );
    ask(by(session(), "choir")).await.is_refused(
        "no-role",
        "anna@proxy, but none of your groups has a role here: choir",
    );
    assert_eq!(ask(by(session(), "choir")).await.json["logout_url"], "/out");
    ask(session().header("remote-user", "anna"))
        .await
        .is_refused("no-role", "remote-groups names no group");
    ask(by(session(), "on-call").header("remote-groups", "staff"))
        .await
        .is_refused("sign-in-failed", "came twice");
    assert_eq!(
        ask(session()).await.status,
        401,
        "without tokens, nobody is `local`"
    );
    assert_eq!(
        ask(session()
            .header("remote-user", "")
            .header("remote-groups", "staff"))
        .await
        .status,
        401
    );

    site.change("operate =", "admin =").await;
    assert_eq!(ask(by(session(), "on-call")).await.json["role"], "admin");

    site.change("peers = ['127.0.0.1']", "peers = ['192.0.2.7']")
        .await;
    let forwarded = by(session(), "on-call")
        .header("x-forwarded-for", "192.0.2.7")
        .header("forwarded", "for=192.0.2.7");
    assert_eq!(ask(forwarded).await.status, 401);

    site.edit(&PROXY.replace("127.0.0.1", "192.0.2.7"), "");
    let refused = site
        .running
        .reload_if_harmless()
        .await
        .unwrap_err()
        .to_string();
    assert!(
        refused.contains("the sign-in is removed, so the admin API is open"),
        "{refused}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_site_requests_from_a_signed_in_browser_are_rejected() {
    let database = database().await;
    let site = Site::start(&database, &format!("{PROXY}{GROUPS}")).await;
    let body = json!({"source": "github", "reason": "a test"});
    let pause = || by(site.post("/api/v1/pause", &body), "on-call");
    let table = [
        (
            pause().header("sec-fetch-site", "cross-site"),
            "another site",
        ),
        (
            pause().header("sec-fetch-site", "same-site"),
            "another site",
        ),
        (
            by(site.get("/api/v1/deliveries"), "staff").header("sec-fetch-site", "cross-site"),
            "another site",
        ),
        (pause().header("origin", "http://other.test"), "Origin"),
        (pause().header("origin", "null"), "Origin"),
        (
            by(
                client()
                    .post(site.url("/api/v1/pause"))
                    .body(body.to_string()),
                "on-call",
            ),
            "application/json",
        ),
        (by(site.post("/api/v1/pause", &body), "staff"), "'operate'"),
    ];
    for (request, words) in table {
        ask(request).await.is_refused(
            if words == "'operate'" {
                "role-too-low"
            } else {
                "other-site"
            },
            words,
        );
    }
    let pool = database.pool().await;
    assert_eq!(count(&pool, "audit").await, 0);

    let own = [
        pause()
            .header("sec-fetch-site", "same-origin")
            .header("origin", "https://ops.test"),
        pause().header("origin", site.url("")),
        pause()
            .header("origin", "http://ops.test")
            .header("x-forwarded-host", "ops.test"),
    ];
    for request in own {
        assert_eq!(ask(request).await.status, 200);
    }
    assert_eq!(
        count(
            &pool,
            "audit where actor = 'anna@proxy' and object = 'source github'"
        )
        .await,
        1
    );
}
