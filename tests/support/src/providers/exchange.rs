//! The requests and responses of a fake provider API, and the faults that a test can inject in place of a response.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::HeaderMap;
use reqwest::Url;
use serde_json::Value;

#[derive(Debug, Clone)]
pub struct ApiRequest {
    pub method: String,
    /// Without the query, and not decoded.
    pub path: String,
    pub query: Vec<(String, String)>,
    pub headers: HeaderMap,
    pub body: Vec<u8>,
}

impl ApiRequest {
    /// The parts of the path, to match on together with the method.
    pub fn segments(&self) -> Vec<&str> {
        self.path.split('/').skip(1).collect()
    }

    /// The first value of a parameter of the query.
    pub fn param(&self, name: &str) -> Option<&str> {
        self.query
            .iter()
            .find(|(key, _)| key == name)
            .map(|(_, value)| value.as_str())
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.get(name)?.to_str().ok()
    }

    pub fn bearer(&self) -> Option<&str> {
        self.header("authorization")?.strip_prefix("Bearer ")
    }

    /// The user and the password of Basic authentication.
    pub fn basic(&self) -> Option<(String, String)> {
        let decoded = BASE64_STANDARD
            .decode(self.header("authorization")?.strip_prefix("Basic ")?)
            .ok()?;
        let (user, password) = std::str::from_utf8(&decoded).ok()?.split_once(':')?;
        Some((user.to_owned(), password.to_owned()))
    }

    /// The body as JSON, or null.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    pub fn form(&self) -> Vec<(String, String)> {
        pairs(&String::from_utf8_lossy(&self.body))
    }
}

/// Decodes a query or a form.
pub(super) fn pairs(text: &str) -> Vec<(String, String)> {
    let mut url = Url::parse("http://localhost").expect("a URL");
    url.set_query(Some(text));
    url.query_pairs().into_owned().collect()
}

#[derive(Debug, Clone)]
pub struct Reply {
    pub status: u16,
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl Reply {
    pub fn ok(body: &Value) -> Self {
        Self::json(200, body)
    }

    pub fn json(status: u16, body: &Value) -> Self {
        Self {
            status,
            headers: Vec::new(),
            body: body.to_string().into(),
        }
        .header("content-type", "application/json")
    }

    pub fn header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }
}

/// Answers requests with an error. By default, only the next request.
#[derive(Debug, Clone)]
pub struct Fault {
    pub(super) status: u16,
    pub(super) retry_after: Option<u64>,
    path: String,
    spared: usize,
    times: usize,
}

impl Fault {
    pub fn status(status: u16) -> Self {
        Self {
            status,
            retry_after: None,
            path: String::new(),
            spared: 0,
            times: 1,
        }
    }

    pub fn retry_after(self, seconds: u64) -> Self {
        Self {
            retry_after: Some(seconds),
            ..self
        }
    }

    /// Counts and fails only the requests whose path contains this.
    pub fn on(self, path: &str) -> Self {
        Self {
            path: path.to_owned(),
            ..self
        }
    }

    /// Lets this many requests pass first.
    pub fn after(self, spared: usize) -> Self {
        Self { spared, ..self }
    }

    pub fn times(self, times: usize) -> Self {
        Self { times, ..self }
    }

    /// Until [`FakeServer::clear_faults`](super::FakeServer::clear_faults).
    pub fn lasting(self) -> Self {
        self.times(usize::MAX)
    }

    /// Counts a request, and says whether it fails.
    pub(super) fn strikes(&mut self, asked: &ApiRequest) -> bool {
        if !asked.path.contains(&self.path) || self.times == 0 {
            return false;
        }
        let strikes = self.spared == 0;
        *(if strikes {
            &mut self.times
        } else {
            &mut self.spared
        }) -= 1;
        strikes
    }
}
