//! Sign-in with OpenID Connect, against a provider that can misbehave. `tests/system/dashboard/` has a real one.

use hookgate::config::{Mode, Settings};
use serde_json::{Value, json};

use super::issuer::{Issuer, Key, merged, query};
use super::{Answer, GROUPS, Site, ask};
use crate::support::eventually::eventually;
use crate::support::gateway::{client, gateway_builder};
use crate::support::postgres::{TestDatabase, database};
use crate::support::rows::count;

pub(super) fn file(issuer: &str) -> String {
    format!(
        "[secrets]\nsealing_key = 'MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY='\n{GROUPS}\
         [operator.oidc]\nissuer = '{issuer}'\nurl = 'https://hookgate.test/ops/'\nclient_id = 'hookgate'\n\
         client_secret = 'a+secret:of ours'\nsession = '8h'\n"
    )
}

async fn stage() -> (TestDatabase, Issuer, Site) {
    let (database, issuer) = (database().await, Issuer::start().await);
    let site = Site::start(&database, &file(&issuer.url)).await;
    (database, issuer, site)
}

/// A browser on its way back from the provider.
struct Back {
    cookie: String,
    parameters: Value,
}

impl Back {
    /// `token` makes the ID token from the right claims.
    async fn from(issuer: &Issuer, site: &Site, token: impl FnOnce(Value) -> String) -> Self {
        Self::beside("", issuer, site, token).await
    }

    /// In a browser that already has `cookie`.
    async fn beside(
        cookie: &str,
        issuer: &Issuer,
        site: &Site,
        token: impl FnOnce(Value) -> String,
    ) -> Self {
        let begun = ask(site
            .post("/oidc-start", &json!({}))
            .header("cookie", cookie))
        .await;
        let asked = query(
            begun.json["url"]
                .as_str()
                .unwrap_or_else(|| panic!("{begun:?}")),
        );
        let fixed = ["policy", "response_type", "scope", "code_challenge_method"]
            .map(|name| asked[name].as_str());
        assert_eq!(fixed, ["staff", "code", "openid email profile", "S256"]);
        let now = chrono::Utc::now().timestamp();
        let claims = json!({
            "iss": issuer.url, "aud": asked["client_id"], "sub": "u-1", "iat": now, "exp": now + 300,
            "nonce": asked["nonce"], "email": "anna@example.com", "groups": ["staff", "on-call", "choir"],
        });
        let code = uuid::Uuid::new_v4().to_string();
        issuer.world().codes.insert(
            code.clone(),
            (asked["code_challenge"].clone(), token(claims)),
        );
        Self {
            cookie: begun.cookie,
            parameters: json!({"code": code, "state": asked["state"], "iss": issuer.url}),
        }
    }

    async fn with(issuer: &Issuer, site: &Site, changes: &Value) -> Self {
        Self::from(issuer, site, |claims| {
            issuer.key.sign(&json!({}), &merged(claims, changes))
        })
        .await
    }

    async fn arrive(&self, site: &Site) -> Answer {
        ask(site
            .post("/oidc-finish", &self.parameters)
            .header("cookie", &self.cookie))
        .await
    }
}

async fn sign_in(issuer: &Issuer, site: &Site, changes: Value) -> Answer {
    Back::with(issuer, site, &changes).await.arrive(site).await
}

/// The role that a session has now, or the status of its refusal.
async fn role(site: &Site, session: &Answer) -> String {
    let shown = ask(site
        .get("/api/v1/session")
        .header("cookie", &session.cookie))
    .await;
    shown.json["role"]
        .as_str()
        .map_or(shown.status.to_string(), str::to_owned)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_person_signs_in_across_gateways_acts_under_their_name_and_logs_out() {
    let (database, issuer, one) = stage().await;
    let other = Site::start(&database, &file(&issuer.url)).await;
    for path in ["/api/v1/session", "/metrics"] {
        assert_eq!(
            ask(one.get(path)).await.status,
            401,
            "without tokens, nobody is `local`"
        );
    }
    assert_eq!(
        ask(one.post("/login", &json!({"token": ""}))).await.status,
        401
    );
    assert_eq!(
        ask(one.get("/login")).await.json,
        json!({"token": false, "oidc": "https://hookgate.test/ops/", "proxy": false})
    );

    let anna = Back::with(&issuer, &one, &json!({}))
        .await
        .arrive(&other)
        .await;
    assert_eq!(
        (&anna.json["name"], role(&one, &anna).await),
        (&json!("anna@example.com"), "operate".to_owned())
    );
    let pause = || {
        one.post(
            "/api/v1/pause",
            &json!({"source": "github", "reason": "a test"}),
        )
        .header("cookie", &anna.cookie)
    };
    ask(pause()).await.is_refused("csrf-token-missing", "CSRF");
    let paused = ask(pause().header("hookgate-csrf", anna.json["csrf"].as_str().unwrap())).await;
    assert_eq!(paused.status, 200, "{paused:?}");
    let trail = ask(one
        .get("/api/v1/audit?actor=anna@*")
        .header("cookie", &anna.cookie))
    .await
    .json;
    let lines = trail["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|line| format!("{} {}", line["action"], line["object"]));
    assert_eq!(
        lines.collect::<Vec<_>>(),
        [r#""pause" "source github""#, r#""session.start" "u-1""#]
    );

    let second = sign_in(&issuer, &one, json!({})).await;
    assert_eq!(
        ask(one
            .post("/logout", &json!({}))
            .header("cookie", &anna.cookie))
        .await
        .status,
        204
    );
    assert_eq!(
        [role(&other, &anna).await, role(&other, &second).await],
        ["401", "operate"]
    );
    assert_eq!(
        issuer.world().descriptions_asked,
        2,
        "each gateway keeps the description"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_link_to_the_providers_logout_has_the_id_token_where_it_fits() {
    let (_database, issuer, site) = stage().await;
    let plain = format!("{}/end?client_id=hookgate", issuer.url);
    // Whether the link has the token after the sign-in, and in the session if there is one.
    let table = [
        (json!({}), true, Some(true)),
        (json!({"picture": "x".repeat(3000)}), true, Some(false)),
        (json!({"picture": "x".repeat(7000)}), false, Some(false)),
        (json!({"groups": ["choir"]}), true, None),
        (
            json!({"groups": null, "_claim_names": {"groups": "src1"}}),
            true,
            None,
        ),
    ];
    for (changes, at_first, later) in table {
        let mut token = String::new();
        let sign = |claims: Value| {
            token = issuer.key.sign(&json!({}), &merged(claims, &changes));
            token.clone()
        };
        let answer = Back::from(&issuer, &site, sign).await.arrive(&site).await;
        let link = |has_token: bool| {
            if has_token {
                format!("{plain}&id_token_hint={token}")
            } else {
                plain.clone()
            }
        };
        assert_eq!(answer.json["logout_url"], link(at_first));
        assert!(answer.cookie.len() < 4000, "a browser would drop it");
        let shown = ask(site.get("/api/v1/session").header("cookie", &answer.cookie)).await;
        assert_eq!(shown.json["logout_url"], json!(later.map(link)));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rejected_sign_in_reports_that_the_provider_withheld_the_groups_claim() {
    let (_database, issuer, site) = stage().await;
    let without = |claim: &str| json!({"groups": null, "_claim_names": {claim: "src1"}});
    sign_in(&issuer, &site, without("groups"))
        .await
        .is_refused("no-role", "withheld the claim `groups`");
    sign_in(&issuer, &site, without("address"))
        .await
        .is_refused("no-role", "names no group");
    issuer.world().userinfo = json!({"sub": "u-1", "groups": ["staff"]});
    assert_eq!(
        sign_in(&issuer, &site, without("groups")).await.json["role"],
        "read",
        "the userinfo has them"
    );
    site.change("session =", "groups_claim = 'realm.roles'\nsession =")
        .await;
    sign_in(&issuer, &site, without("realm"))
        .await
        .is_refused("no-role", "withheld the claim `realm.roles`");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_invalid_id_token_is_rejected() {
    let (database, issuer, site) = stage().await;
    let now = chrono::Utc::now().timestamp();
    let claims = [
        (json!({"iss": format!("{}/", issuer.url)}), "another issuer"),
        (json!({"aud": "another"}), "another client"),
        (json!({"aud": null, "azp": "hookgate"}), "another client"),
        (json!({"aud": ["hookgate", "another"]}), "another client"),
        (json!({"azp": "another"}), "another client"),
        (json!({"exp": now - 200}), "has expired"),
        (json!({"exp": null}), "has expired"),
        (json!({"iat": null}), "when it was issued"),
        (json!({"iat": now + 900}), "not valid yet"),
        (json!({"nbf": now + 900}), "not valid yet"),
        (json!({"nonce": "another"}), "another sign-in"),
        (json!({"nonce": null}), "another sign-in"),
        (json!({"sub": ""}), "no subject"),
        (json!({"email": "anna\u{0}"}), "control characters"),
    ];
    for (changes, words) in claims {
        sign_in(&issuer, &site, changes)
            .await
            .is_refused("sign-in-failed", words);
    }
    let (own, stranger) = (&issuer.key, &Key::new("first"));
    let signatures = [
        (stranger, json!({}), "any of the provider's keys"),
        (
            stranger,
            json!({"jwk": stranger.public()}),
            "any of the provider's keys",
        ),
        (own, json!({"kid": "unknown"}), "any of the provider's keys"),
        (own, json!({"alg": "RS256"}), "any of the provider's keys"),
        (own, json!({"alg": "HS256"}), "public key's algorithm"),
        (own, json!({"alg": "none"}), "public key's algorithm"),
        (own, json!({"crit": ["b64"]}), "an extension"),
    ];
    for (key, header, words) in signatures {
        let back = Back::from(&issuer, &site, |claims| key.sign(&header, &claims)).await;
        back.arrive(&site).await.is_refused("sign-in-failed", words);
    }
    let back = Back::from(&issuer, &site, |_| "a.b.c.d.e".to_owned()).await;
    back.arrive(&site)
        .await
        .is_refused("sign-in-failed", "not a signed JWT");
    assert_eq!(count(&database.pool().await, "audit").await, 0);

    let bearable = json!({"aud": ["another", "hookgate"], "azp": "hookgate", "iat": now + 60});
    assert_eq!(sign_in(&issuer, &site, bearable).await.status, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_authorization_code_works_once_and_only_in_the_browser_that_started_sign_in() {
    let (_database, issuer, site) = stage().await;
    let (own, other) = (
        Back::with(&issuer, &site, &json!({})).await,
        Back::with(&issuer, &site, &json!({})).await,
    );
    let changed = |changes| Back {
        cookie: own.cookie.clone(),
        parameters: merged(own.parameters.clone(), &changes),
    };
    let table = [
        (
            Back {
                cookie: String::new(),
                ..changed(json!({}))
            },
            "did not begin",
        ),
        (changed(other.parameters.clone()), "did not begin"),
        (
            changed(json!({"code": other.parameters["code"]})),
            "invalid_grant",
        ),
        (
            changed(json!({"iss": "https://other.test"})),
            "another issuer",
        ),
        (changed(json!({"iss": null})), "another issuer"),
    ];
    for (back, words) in table {
        back.arrive(&site).await.is_refused("sign-in-failed", words);
    }
    let form = client()
        .post(site.url("/oidc-finish"))
        .header("cookie", &own.cookie)
        .body(own.parameters.to_string());
    assert_eq!(
        ask(form).await.status,
        400,
        "another site's form could send this"
    );
    let as_session = own.cookie.replace("hookgate_sign_in", "hookgate_session");
    assert_eq!(
        ask(site.get("/api/v1/session").header("cookie", as_session))
            .await
            .status,
        401
    );
    assert_eq!(own.arrive(&site).await.status, 200);
    own.arrive(&site)
        .await
        .is_refused("sign-in-failed", "invalid_grant");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotated_signing_key_works_at_once_and_the_removed_key_is_rejected() {
    let (_database, issuer, site) = stage().await;
    assert_eq!(sign_in(&issuer, &site, json!({})).await.status, 200);
    let next = Key::new("second");
    issuer.world().keys = vec![Key::new("spare").public(), next.public()];
    for header in [json!({}), json!({"kid": null})] {
        let back = Back::from(&issuer, &site, |claims| next.sign(&header, &claims)).await;
        assert_eq!(back.arrive(&site).await.status, 200);
    }
    sign_in(&issuer, &site, json!({}))
        .await
        .is_refused("sign-in-failed", "any of the provider's keys");
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_and_names_come_from_the_token_or_the_userinfo() {
    let (_database, issuer, site) = stage().await;
    sign_in(&issuer, &site, json!({"groups": ["choir", "Staff"]}))
        .await
        .is_refused("no-role", "choir, Staff");
    sign_in(&issuer, &site, json!({"groups": null}))
        .await
        .is_refused("no-role", "claim `groups` names no group");
    assert_eq!(
        sign_in(&issuer, &site, json!({"email_verified": false}))
            .await
            .json["name"],
        "u-1@oidc"
    );

    issuer.world().userinfo =
        json!({"sub": "u-1", "groups": "staff", "email": "local", "realm": {"roles": ["on-call"]}});
    let bare = json!({"groups": null, "email": null});
    let session = sign_in(&issuer, &site, bare.clone()).await.json;
    assert_eq!([&session["name"], &session["role"]], ["local@oidc", "read"]);
    site.change("session =", "groups_claim = 'realm.roles'\nsession =")
        .await;
    assert_eq!(
        sign_in(&issuer, &site, bare.clone()).await.json["role"],
        "operate"
    );
    issuer.world().userinfo["sub"] = json!("u-2");
    sign_in(&issuer, &site, bare)
        .await
        .is_refused("sign-in-failed", "another person");

    site.edit("'realm.roles'", "'email'");
    site.change("['staff']", "['anna@example.com']").await;
    issuer.world().userinfo =
        json!({"sub": "u-1", "email": "other@example.com", "email_verified": true});
    sign_in(&issuer, &site, json!({}))
        .await
        .is_refused("no-role", "until the provider calls it verified");
    assert_eq!(
        sign_in(&issuer, &site, json!({"email_verified": true}))
            .await
            .json["role"],
        "read"
    );
    issuer.world().userinfo["email"] = json!("anna@example.com");
    assert_eq!(
        sign_in(&issuer, &site, json!({})).await.json["role"],
        "read"
    );

    issuer.world().userinfo = json!(issuer.key.sign(&json!({}), &json!({"sub": "u-1"})));
    sign_in(&issuer, &site, json!({}))
        .await
        .is_refused("sign-in-failed", "turn off its signing");
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_are_read_in_each_form() {
    let (_database, issuer, site) = stage().await;
    issuer.world().userinfo = json!({"sub": "u-1", "groups": ["staff"]});
    let role_of = async |groups: Value| {
        sign_in(&issuer, &site, json!({ "groups": groups }))
            .await
            .json["role"]
            .clone()
    };
    assert_eq!(role_of(json!([])).await, "read", "the userinfo has them");
    assert_eq!(
        role_of(json!({"staff": {"1": "acme"}, "on-call": false})).await,
        "read"
    );
    assert_eq!(role_of(json!({"on-call": true})).await, "operate");
    assert_eq!(
        role_of(json!("choir,on-call")).await,
        Value::Null,
        "that may be one group's name"
    );
    site.change("session =", "groups_separator = ','\nsession =")
        .await;
    assert_eq!(role_of(json!("choir, on-call")).await, "operate");
    assert_eq!(
        role_of(json!(["choir,on-call"])).await,
        Value::Null,
        "a list's names are whole"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_five_newest_tabs_of_a_browser_can_finish_their_sign_ins() {
    let (_database, issuer, site) = stage().await;
    let (mut cookie, mut tabs) = (String::new(), Vec::new());
    for _ in 0..6 {
        let tab = Back::beside(&cookie, &issuer, &site, |claims| {
            issuer.key.sign(&json!({}), &claims)
        })
        .await;
        cookie = tab.cookie;
        tabs.push(tab.parameters);
    }
    assert!(cookie.len() < 4000, "a browser would drop it");
    for (position, parameters) in tabs.iter().enumerate() {
        let response = site
            .post("/oidc-finish", parameters)
            .header("cookie", &cookie)
            .send()
            .await
            .unwrap();
        assert_eq!(
            response.status().as_u16(),
            if position == 0 { 403 } else { 200 },
            "tab {position}"
        );
        if let Some(line) = response.headers().get_all("set-cookie").iter().next_back() {
            cookie = line.to_str().unwrap().split(';').next().unwrap().to_owned();
        }
    }
    assert_eq!(cookie, "hookgate_sign_in=");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_applies_to_open_sessions() {
    let (_database, issuer, site) = stage().await;
    let anna = sign_in(&issuer, &site, json!({})).await;
    let many: Vec<String> = (0..500)
        .map(|n| format!("a-group-with-the-number-{n}"))
        .chain(["staff".into()])
        .collect();
    let joiner = sign_in(&issuer, &site, json!({ "groups": many })).await;
    assert!(joiner.cookie.len() < 4000, "a browser would drop it");
    assert_eq!(role(&site, &joiner).await, "read");

    assert_eq!(
        site.change("operate = ['on-call']", "admin = ['choir']")
            .await,
        ["~ operator: groups"]
    );
    assert_eq!(role(&site, &anna).await, "admin");
    site.change("['staff']", "[]").await;
    assert_eq!(
        [role(&site, &anna).await, role(&site, &joiner).await],
        ["admin", "401"]
    );
    site.change("of ours", "of theirs").await;
    assert_eq!(
        role(&site, &anna).await,
        "401",
        "another secret ends all sessions"
    );
    site.change("of theirs", "of ours").await;
    assert_eq!(role(&site, &anna).await, "admin");
    site.change("'8h'", "'1s'").await;
    eventually("the session ends", "401".to_owned(), async || {
        role(&site, &anna).await
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sign_in_error_names_a_wrong_client_secret_issuer_or_endpoint() {
    let (_database, issuer, site) = stage().await;
    site.change("session =", "client_auth = 'body'\nsession =")
        .await;
    assert_eq!(sign_in(&issuer, &site, json!({})).await.status, 200);
    site.change("a+secret:of ours", "a-mistaken-secret").await;
    let refused = sign_in(&issuer, &site, json!({})).await;
    refused.is_refused("sign-in-failed", "check `client_id`, `client_secret`");
    assert!(
        !refused.json.to_string().contains("mistaken"),
        "{refused:?}"
    );

    let right = issuer.world().description.clone();
    let table = [
        (
            json!({"issuer": "https://other.test"}),
            "calls itself \"https://other.test\"",
        ),
        (
            json!({"authorization_endpoint": "javascript:alert(1)"}),
            "no https URL as `authorization_endpoint`",
        ),
        (
            json!({"token_endpoint": "http://other.test/token"}),
            "no https URL as `token_endpoint`",
        ),
    ];
    for (changes, words) in table {
        issuer.world().description = merged(right.clone(), &changes);
        // Any change makes the gateway ask for the description again.
        site.change("a-mistaken", "a-mistaken-").await;
        ask(site.post("/oidc-start", &json!({})))
            .await
            .is_refused("sign-in-failed", words);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn on_a_platforms_port_people_sign_in_without_any_token() {
    let (database, issuer) = (database().await, Issuer::start().await);
    let toml = format!(
        "[server]\nplatform = true\ningest = '127.0.0.1:0'\n[intake]\nlog = 'off'\n[database]\nurl = {:?}\n{}",
        database.url(),
        file(&issuer.url)
    );
    let settings = Settings::from_toml(&toml, &Default::default(), Mode::Dev).unwrap();
    let site = Site {
        running: gateway_builder().settings(settings).start().await.unwrap(),
        file: Default::default(),
    };
    assert_eq!(site.running.operator_addr(), site.running.ingest_addr());
    assert_eq!(
        ask(site.get("/").header("accept", "text/html"))
            .await
            .status,
        200
    );
    let anna = sign_in(&issuer, &site, json!({})).await;
    for path in ["/api/v1/deliveries", "/openapi.json"] {
        let statuses = [
            ask(site.get(path)).await.status,
            ask(site.get(path).header("cookie", &anna.cookie))
                .await
                .status,
        ];
        assert_eq!(statuses, [401, 200], "{path}");
    }
}
