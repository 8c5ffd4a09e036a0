//! Tests how people sign in: with OpenID Connect, and through a proxy.

mod issuer;
mod oidc;
mod proxy;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use hookgate::Running;
use hookgate::config::{Mode, Settings};
use reqwest::RequestBuilder;
use serde_json::Value;

use crate::support::gateway::{client, gateway_builder, toml};
use crate::support::postgres::TestDatabase;

const GROUPS: &str = "[operator.groups]\nread = ['staff']\noperate = ['on-call']\n";

fn load(toml: &str) -> Settings {
    Settings::from_toml(toml, &BTreeMap::new(), Mode::Dev)
        .unwrap_or_else(|error| panic!("{error}\n{toml}"))
}

/// A gateway whose file a test can change.
struct Site {
    running: Running,
    file: Arc<Mutex<String>>,
}

impl Site {
    async fn start(database: &TestDatabase, more: &str) -> Self {
        // This must not make a forwarded address count for a sign-in.
        let text = toml(database, more)
            .replace("[server]\n", "[server]\ntrusted_proxies = ['127.0.0.1']\n");
        let builder = gateway_builder().settings(load(&text));
        let file = Arc::new(Mutex::new(text));
        let read = Arc::clone(&file);
        let running = builder
            .reload_settings_with(move || Ok(load(&read.lock().unwrap())))
            .start()
            .await
            .unwrap();
        Self { running, file }
    }

    fn edit(&self, was: &str, now: &str) {
        let mut file = self.file.lock().unwrap();
        assert!(file.contains(was), "{was}");
        *file = file.replace(was, now);
    }

    async fn change(&self, was: &str, now: &str) -> Vec<String> {
        self.edit(was, now);
        self.running.reload().await.unwrap()
    }

    fn url(&self, path: &str) -> String {
        format!(
            "http://127.0.0.1:{}{path}",
            self.running.operator_addr().unwrap().port()
        )
    }

    fn get(&self, path: &str) -> RequestBuilder {
        client().get(self.url(path))
    }

    fn post(&self, path: &str, body: &Value) -> RequestBuilder {
        client().post(self.url(path)).json(body)
    }
}

#[derive(Debug)]
struct Answer {
    status: u16,
    json: Value,
    /// The first cookie that was set, as a browser sends it back.
    cookie: String,
}

impl Answer {
    #[track_caller]
    fn is_refused(&self, problem: &str, words: &str) {
        assert_eq!(
            (self.status, self.cookie.as_str()),
            (403, ""),
            "{words}: {self:?}"
        );
        assert_eq!(
            self.json["type"],
            format!("urn:hookgate:problem:{problem}"),
            "{self:?}"
        );
        assert!(
            self.json["detail"].as_str().unwrap().contains(words),
            "{words}: {self:?}"
        );
    }
}

async fn ask(request: RequestBuilder) -> Answer {
    let response = request.send().await.unwrap();
    let cookie = response
        .headers()
        .get("set-cookie")
        .map(|line| line.to_str().unwrap().split(';').next().unwrap());
    let (status, cookie) = (
        response.status().as_u16(),
        cookie.unwrap_or_default().to_owned(),
    );
    Answer {
        status,
        cookie,
        json: response.json().await.unwrap_or_default(),
    }
}

#[test]
fn a_broken_or_insecure_sign_in_configuration_is_rejected() {
    let proxy = "[operator.proxy]\npeers = ['10.0.0.7']\nuser_header = 'a'\ngroups_header = 'b'\n";
    let oidc = oidc::file("https://login.example.com");
    let errors = |toml: &str| {
        load(toml)
            .refuse_contradictions()
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default()
    };
    // Without a token, the listener may face the network.
    for way in [&format!("{proxy}{GROUPS}"), &oidc] {
        assert_eq!(
            errors(&format!("server.operator = '10.0.0.1:8081'\n{way}")),
            ""
        );
    }
    let table = [
        (proxy.to_owned(), "`operator.groups` names no group"),
        (
            proxy.replace("'10.0.0.7'", "") + GROUPS,
            "`operator.proxy.peers` is empty",
        ),
        (
            proxy.replace("10.0.0.7", "::/0") + GROUPS,
            "`operator.proxy.peers` includes every IP address",
        ),
        (
            proxy.replace("'a'", "'a b'") + GROUPS,
            "`operator.proxy.user_header` is not the name",
        ),
        (
            format!("{proxy}logout_url = 'javascript:x'\n{GROUPS}"),
            "`operator.proxy.logout_url` is neither",
        ),
        (
            format!("server.platform = true\n{proxy}{GROUPS}"),
            "`operator.proxy` is set and `server.platform` is on",
        ),
        (
            oidc.replace("https://login", "http://login"),
            "`operator.oidc.issuer` is not an https URL",
        ),
        (
            oidc.replace("/ops/", "/ops"),
            "`operator.oidc.url` does not end with a slash",
        ),
        (
            oidc.replace("sealing_key", "#"),
            "`secrets.sealing_key` is not",
        ),
        (
            oidc.replace("'8h'", "'0s'"),
            "`operator.oidc.session` is not between",
        ),
    ];
    for (toml, words) in table {
        assert!(errors(&toml).contains(words), "{words}: {}", errors(&toml));
    }
}
