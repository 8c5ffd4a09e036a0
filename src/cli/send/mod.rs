//! `send`: sends a signed sample event or a handshake to a source, as its provider would.

pub(super) mod edits;
mod exported;
mod handshake_requests;
mod samples;
mod saved_body;
mod sent_id;
mod target;
mod wait;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use hookgate_admin::sample::edit::Edit;
use hookgate_admin::sample::{SampleSpec, SignedRequest, signed, signed_as_written};
use hookgate_base::with_causes;
use hookgate_client::{Api, Client, Exit, Failure, Invocation, http_client, local_url, sanitize};
use hookgate_config::{Mode, SourceSettings, is_endpoint, parse_duration};
use hookgate_net::http::caller::{self, CallError, Caller};
use hookgate_providers::{Headers, Locate};
use http::{Method, StatusCode};
use reqwest::Url;
use serde_json::{Value, json};
use uuid::Uuid;

use edits::EditArgs;
use sent_id::SentId;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exits with 0 if every request was accepted or, with --tamper, if every request was rejected. With \
                  --wait, it exits with 1 if a handler fails or does not finish; it does not wait for retries. The \
                  admin API is used only for --wait, and to look up an endpoint's URL."
)]
pub(super) struct Args {
    /// The provider, "hmac", or the name of a source or endpoint
    provider: String,
    /// The event type; omit both this and --data to list the provider's samples
    event: Option<String>,
    /// The source or endpoint to post to [default: the source of that name, or the first with that provider]
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    /// For an endpoint: the environment variable with its secret
    #[arg(long, value_name = "VARIABLE")]
    secret_env: Option<String>,
    /// The URL to post to [default: the source at server.ingest on this machine]
    #[arg(long, value_name = "URL")]
    to: Option<Url>,
    /// How many requests to send
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    times: u32,
    /// Give every request the same event id, so that all but the first are duplicates
    #[arg(long)]
    same_id: bool,
    /// The event id to send, instead of a generated one or the one in --data
    #[arg(long, value_name = "ID", conflicts_with = "same_id")]
    id: Option<String>,
    /// Alter the body, signature or token after signing, to check that the request is rejected
    #[arg(long)]
    tamper: bool,
    /// Send the body in this file, keeping its event id, or a delivery from `deliveries export`; - is standard input
    #[arg(long, value_name = "FILE")]
    data: Option<PathBuf>,
    #[command(flatten)]
    edits: EditArgs,
    /// Wait for the handlers and print their results [default: up to 1m]
    #[arg(
        long,
        value_name = "DURATION",
        value_parser = parse_duration,
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "1m",
        conflicts_with_all = ["tamper", "handshake"]
    )]
    wait: Option<Duration>,
    /// Send the provider's handshake requests instead, and show the responses
    #[arg(long, conflicts_with_all = ["event", "times", "same_id", "id", "tamper", "data", "tenant", "header", "field"])]
    handshake: bool,
    #[command(flatten)]
    api: Api,
}

/// The gateway's answer.
#[derive(Debug)]
pub(super) struct GatewayResponse {
    pub(super) status: StatusCode,
    pub(super) body: String,
    /// The delivery's id, from the `hookgate-delivery-id` header. The response body can't be used for this, because
    /// some providers require a fixed body without the id.
    pub(super) delivery: Option<String>,
    pub(super) took: Duration,
}

impl GatewayResponse {
    /// The `status` field of the response body. If the body has none, as with a provider-specific reply, returns
    /// `accepted` or `refused` according to the HTTP status.
    pub(super) fn word(&self) -> String {
        let body: Value = serde_json::from_str(&self.body).unwrap_or_default();
        match body.get("status").and_then(Value::as_str) {
            Some(status) => status.to_owned(),
            None if self.status.is_success() => "accepted".to_owned(),
            None => "refused".to_owned(),
        }
    }
}

pub(super) async fn run(invocation: &Invocation, args: &Args) -> Result<Exit, Failure> {
    let event = match &args.event {
        Some(event) => event.as_str(),
        None if args.handshake || args.data.is_some() => "",
        None => return samples::list(invocation, args),
    };
    let config = invocation.config(Mode::Dev)?;
    let source = &target::choose(invocation, &config, args)?;
    let path = if is_endpoint(source.name.as_str()) {
        target::endpoint_path(invocation, args, source).await?
    } else {
        source.ingest_path()
    };
    let to = match &args.to {
        Some(url) => url.clone(),
        None => below(&local_url(config.server.ingest), &path)?,
    };
    let (exported_headers, data) = read_data(args, source, event)?;
    let edits = args.edits.edits(source, &exported_headers)?;
    let public = match source
        .public_url
        .as_ref()
        .or(config.server.public_url.as_ref())
        .map(|url| Url::parse(url))
    {
        Some(Ok(base)) => below(&base, &path)?,
        _ => to.clone(),
    };
    let sent_id = args
        .id
        .as_deref()
        .map(|id| SentId::new(&config.database.data, source.name.as_str(), event, id));
    let plan = Plan {
        first_sent_at: sent_id.as_ref().and_then(SentId::first_sent_at),
        sent_id,
        args,
        event,
        source,
        data,
        edits,
        to,
        public,
    };
    if args.handshake {
        plan.send_handshake(invocation).await
    } else {
        plan.execute(invocation).await
    }
}

/// Returns the headers and the body in `--data`. Only an exported delivery has headers.
fn read_data(
    args: &Args,
    source: &SourceSettings,
    event: &str,
) -> Result<(Headers, Option<Vec<u8>>), Failure> {
    let Some(path) = &args.data else {
        return Ok((Headers::new(), None));
    };
    let mut file = super::file_or_stdin(path)
        .map_err(|error| Failure::usage(format!("--data cannot be read: {error}")))?;
    if let Some(exported) = exported::read(&file)? {
        return Ok((exported.headers, Some(exported.body)));
    }

    if let Some(note) = saved_body::prepare(&source.provider, event, &mut file) {
        eprintln!("note: {note}");
    }
    if args.edits.lacks_tenant_header(source) {
        eprintln!(
            "note: the tenant is in a header, which the file lacks: pass --tenant, or save the event with \
             `hookgate deliveries export`"
        );
    }
    Ok((Headers::new(), Some(file)))
}

struct Plan<'a> {
    args: &'a Args,
    event: &'a str,
    source: &'a SourceSettings,
    data: Option<Vec<u8>>,
    edits: Vec<Edit>,
    to: Url,
    public: Url,
    sent_id: Option<SentId>,
    /// When `--id` was first sent, unless it is new.
    first_sent_at: Option<i64>,
}

impl Plan<'_> {
    async fn execute(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let http = http_client(&self.to)?;
        let waiting = match self.args.wait {
            Some(timeout) => Some((Client::connect(invocation, &self.args.api)?, timeout)),
            None => None,
        };
        let mut deliveries: Vec<Uuid> = Vec::new();
        let mut shown = Vec::new();
        let mut as_told = true;
        let provider = &self.source.provider;
        let event = &self.event()?;
        let now = chrono::Utc::now().timestamp();
        let mut request = self.request_at(event, self.args.id.as_deref(), now)?;
        self.check_id(event, &request)?;
        for n in 0..self.args.times {
            // With `--same-id` or `--id`, resend the same bytes. A rebuilt body would contain a new timestamp. The
            // gateway treats a known id with a different body as a conflict, not as a duplicate.
            if n > 0 && !self.args.same_id && self.args.id.is_none() {
                request = self.request(event, Some(&Uuid::now_v7().to_string()))?;
            }
            let id = request.id(provider);
            let named = id.as_deref().map_or_else(
                || "no id".to_owned(),
                |id| format!("event {}", sanitize(id)),
            );
            let mut sent = if self.args.tamper {
                request.clone().tampered(provider)
            } else {
                request.clone()
            };
            if self.data.is_none() {
                sent.headers.push(hookgate_base::headers::SAMPLE, "true");
            }
            let answer = post(&http, &self.to, sent).await?;
            if let Some(sent_id) = &self.sent_id
                && n == 0
                && answer.status.is_success()
                && self.first_sent_at.is_none()
            {
                sent_id.remember(now);
            }
            if n == 0 && self.data.is_some() && self.args.id.is_none() && answer.status.is_success()
            {
                let word = answer.word();
                if word == "duplicate" || word == "conflict" {
                    eprintln!(
                        "note: the id in the file was received before; give the event another with --id ID"
                    );
                }
            }
            as_told &= answer.status.is_success() != self.args.tamper;
            let took = answer.took.as_secs_f64() * 1000.0;
            let delivery = answer
                .delivery
                .as_ref()
                .map(|id| format!("delivery {id}  "))
                .unwrap_or_default();
            let said = sanitize(answer.body.trim());
            invocation.screen.line(format!(
                "{}  {took:7.1} ms  {delivery}{named}  {said}",
                answer.status.as_u16()
            ));
            if let Some(Ok(delivery)) = answer.delivery.as_deref().map(Uuid::parse_str)
                && deliveries.last() != Some(&delivery)
            {
                deliveries.push(delivery);
            }
            shown.push(json!({"id": id, "delivery": answer.delivery, "status": answer.status.as_u16(), "ms": took, "body": answer.body}));
        }

        if let Some((api, timeout)) = waiting.filter(|_| as_told) {
            let results = wait::for_handlers(invocation.screen, &api, &deliveries, timeout).await?;
            let mut summary = self.summary(as_told, &shown);
            summary["handlers"] = json!(results.handlers);
            invocation.screen.value(&summary);
            return Ok(results.conclude(invocation.screen));
        }

        let exit = self.conclude(invocation, as_told, &shown);
        if !as_told && !invocation.screen.json {
            let why = if self.args.tamper {
                "a forged request was accepted"
            } else {
                "not every request was accepted"
            };
            eprintln!("error: {why}");
        }
        Ok(exit)
    }

    /// The type of the event: the one that the gateway will find in `--data`, or else the one that is named.
    fn event(&self) -> Result<String, Failure> {
        let (provider, named) = (&self.source.provider, self.event);
        if self.data.is_none() {
            return Ok(named.to_owned());
        }
        match self
            .request(named, None)?
            .events(provider)
            .into_iter()
            .next()
            .and_then(|event| event.event_type)
        {
            Some(found) if named.is_empty() => return Ok(found),
            Some(found) if found != named => {
                eprintln!("note: the file makes it the event {}", sanitize(&found))
            }
            None if named.is_empty() && provider.event_type.iter().any(is_in_header) => {
                let example = provider
                    .samples
                    .first()
                    .map_or("EVENT", |sample| sample.event);
                return Err(Failure::usage(format!(
                    "{} names the event in a header, which the file lacks",
                    provider.title
                ))
                .advise(format!(
                    "name it, as in `hookgate send {} {example} --data FILE`",
                    self.args.provider
                )));
            }
            None if !provider.event_type.is_empty() => {
                eprintln!(
                    "note: no event type is found in the file: is it a whole and valid webhook of {}?",
                    provider.title
                );
            }
            _ => {}
        }
        Ok(named.to_owned())
    }

    /// Refuses an `--id` that has no effect on a file, which would be dropped as a duplicate the second time.
    fn check_id(&self, event: &str, request: &SignedRequest) -> Result<(), Failure> {
        let provider = &self.source.provider;
        if self.args.id.is_some() && request.id(provider).is_none() {
            eprintln!(
                "note: the event has no id in spite of --id: see `hookgate providers show {}`",
                provider.name
            );
        }
        let Some(wanted) = self.args.id.as_deref().filter(|_| self.data.is_some()) else {
            return Ok(());
        };
        let Some(sent) = request.id(provider).filter(|sent| sent != wanted) else {
            return Ok(());
        };
        if self.request(event, None)?.id(provider).as_ref() != Some(&sent) {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "--id can't replace the id {}: it is not one field of a UTF-8 file",
            sanitize(&sent)
        ))
        .advise(format!(
            "change it in the file; `hookgate providers show {}` says where it is",
            provider.name
        )))
    }

    /// Without `id`, a file keeps its own, and anything else gets a new one.
    fn request(&self, event: &str, id: Option<&str>) -> Result<SignedRequest, Failure> {
        self.request_at(event, id, chrono::Utc::now().timestamp())
    }

    fn request_at(
        &self,
        event: &str,
        id: Option<&str>,
        now: i64,
    ) -> Result<SignedRequest, Failure> {
        let sign = if id.is_some() || self.data.is_none() {
            signed
        } else {
            signed_as_written
        };
        let id = id.map_or_else(|| Uuid::now_v7().to_string(), str::to_owned);
        let provider = &self.source.provider;
        let made = self
            .source
            .keys
            .iter()
            .zip(&self.source.secrets)
            .map(|(key, secret)| {
                let sample = SampleSpec::new(provider, event, &id, self.public.as_str());
                sign(
                    &SampleSpec {
                        data: self.data.as_deref(),
                        edits: &self.edits,
                        token: Some(secret.expose()),
                        now,
                        first_sent_at: self.first_sent_at,
                        ..sample
                    },
                    key,
                )
            });
        // Take the first success, or the first error if all failed. Several secrets are tried because some, such as
        // public keys, can verify but not sign.
        let made = made.reduce(|first, other| {
            if first.is_ok() || other.is_err() {
                first
            } else {
                other
            }
        });
        let no_secret = || {
            Failure::no(format!("source {} has no secret", self.source.name))
                .advise("`hookgate check --dev` says where to set it; for samples, any value works")
        };
        made.ok_or_else(no_secret)?.map_err(Failure::from)
    }

    async fn send_handshake(&self, invocation: &Invocation) -> Result<Exit, Failure> {
        let http = http_client(&self.to)?;
        let verify_token = self
            .source
            .secrets
            .iter()
            .find_map(|secret| secret.expose().strip_prefix("verify:"));
        let wish = handshake_requests::HandshakeOptions {
            provider: &self.source.provider,
            url: self.public.as_str(),
            secrets: &self.source.keys,
            verify_token,
            now: chrono::Utc::now().timestamp(),
        };
        let mut shown = Vec::new();
        let mut shaken = true;
        for request in handshake_requests::requests(&wish)? {
            let method = request.method;
            let answer = post(&http, &self.to, request).await?;
            // A delivery id in the response would mean that the gateway mistook the handshake for an event.
            shaken &= answer.status.is_success() && answer.delivery.is_none();
            invocation.screen.line(format!(
                "{method}  {}  {}",
                answer.status.as_u16(),
                answer.body.trim()
            ));
            shown.push(
                json!({"method": method, "status": answer.status.as_u16(), "body": answer.body}),
            );
        }
        Ok(self.conclude(invocation, shaken, &shown))
    }

    /// Prints the result for `--json`, and returns the exit code.
    fn conclude(&self, invocation: &Invocation, as_told: bool, sent: &[Value]) -> Exit {
        invocation.screen.value(&self.summary(as_told, sent));
        if as_told { Exit::Done } else { Exit::No }
    }

    fn summary(&self, as_told: bool, sent: &[Value]) -> Value {
        json!({"to": host(&self.to), "source": self.source.name, "as_told": as_told, "sent": sent})
    }
}

fn is_in_header(place: &Locate) -> bool {
    match place {
        Locate::Join(_, parts) => parts.iter().any(is_in_header),
        other => matches!(other, Locate::Header(_) | Locate::Family(_)),
    }
}

/// Returns the source's webhook URL: the ingest listener's base URL followed by `/in/{source}`.
pub(super) fn ingest_url(base: Url, source: &str) -> Result<Url, Failure> {
    below(&base, &format!("/in/{source}"))
}

fn below(base: &Url, path: &str) -> Result<Url, Failure> {
    let path = format!("{}{path}", base.path().trim_end_matches('/'));
    base.join(&path).map_err(|error| {
        Failure::usage(format!(
            "{base} is not a valid base URL for a source: {error}"
        ))
    })
}

/// Sends the request as it is and waits for the answer.
pub(super) async fn post(
    http: &Caller,
    to: &Url,
    request: SignedRequest,
) -> Result<GatewayResponse, Failure> {
    let lost = |error: CallError| {
        Failure::new(
            Exit::Unreachable,
            format!("{} does not answer: {}", host(to), with_causes(&error)),
        )
        .advise("start the gateway with `hookgate dev`, or say where to post with --to URL")
    };
    let method = Method::from_bytes(request.method.as_bytes()).unwrap_or(Method::POST);
    let mut url = to.clone();
    if let Some(query) = request.query.strip_prefix('?') {
        url.set_query(Some(query));
    }
    let mut post = caller::request(method, &url);
    for (name, value) in request.headers.iter() {
        post = post.header(name, value);
    }
    let begun = Instant::now();
    let response = async { http.call(post.body(request.body)?).await }
        .await
        .map_err(lost)?;
    let status = response.status();
    let delivery = response.headers().get("hookgate-delivery-id");
    let delivery = delivery.and_then(|id| id.to_str().ok()).map(str::to_owned);
    let body = String::from_utf8_lossy(response.body()).into_owned();
    Ok(GatewayResponse {
        status,
        body,
        delivery,
        took: begun.elapsed(),
    })
}

/// Returns the URL's scheme, host and port, for messages. The path is left out, because it may end in the source's
/// secret `url_key`.
fn host(url: &Url) -> String {
    url.origin().ascii_serialization()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ingest_url_keeps_the_path_prefix_of_the_base_url() {
        let url = |base: &str| {
            ingest_url(base.parse().expect("a URL"), "x")
                .expect("a URL")
                .to_string()
        };
        assert_eq!(url("http://127.0.0.1:8080"), "http://127.0.0.1:8080/in/x");
        assert_eq!(
            url("https://example.com/hooks/"),
            "https://example.com/hooks/in/x"
        );
    }

    #[test]
    fn gateway_response_is_summarized_in_one_word() {
        let word = |status: u16, body: &str| {
            let status = StatusCode::from_u16(status).expect("a status");
            GatewayResponse {
                status,
                body: body.to_owned(),
                delivery: None,
                took: Duration::ZERO,
            }
            .word()
        };
        assert_eq!(word(202, r#"{"id":"x","status":"duplicate"}"#), "duplicate");
        assert_eq!(word(200, ""), "accepted");
        assert_eq!(word(401, "unauthorized"), "refused");
    }
}
