//! `listen`: posts the deliveries of a source to a program on the developer's machine, in the order received.
//!
//! The command only reads from the gateway, so the gateway's handlers are not affected. The API masks the original
//! credentials and signatures, so the local program does not receive them. With `--secret-env`, each request is signed
//! again with the local program's secret.

use std::time::Instant;

use chrono::{TimeDelta, Utc};
use hookgate_admin::sources::api::SourceDetail;
use hookgate_api::masking::HeaderLine;
use hookgate_base::headers::{HeaderPattern, is_kept};
use hookgate_base::with_causes;
use hookgate_client::format::text;
use hookgate_client::{
    Api, ApiResponse, Client, Exit, Failure, Invocation, http_client, print_stderr,
};
use hookgate_config::internal::*;
use hookgate_config::{Name, is_hop_by_hop, parse_duration};
use hookgate_net::http::caller::{Caller, request};
use hookgate_operations::deliveries::api::{Delivery, DeliveryState};
use hookgate_providers::{Headers, Provider, Secret, Unsigned, find, resign};
use hookgate_store::envelope::{Envelope, FORM};
use http::Method;
use reqwest::Url;
use serde_json::json;
use uuid::Uuid;

use super::feed::{Contact, Feed, POLL_INTERVAL, Start};
use super::watch::clock;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "The gateway's handlers are not affected. The body and headers are forwarded as received, without \
                  credentials, signatures and headers added by proxies. With --secret-env, each request is signed as \
                  the provider would sign it.\n\n\
                  Transformation scripts do not run. To see a script's result, use `hookgate transform FORWARD \
                  --delivery ID`."
)]
pub(super) struct Args {
    /// The source whose deliveries to forward
    #[arg(long, value_parser = Name::of_source)]
    source: Name,
    /// The URL to post the deliveries to
    #[arg(long, value_name = "URL")]
    to: Url,
    /// Only event types that match this pattern, such as "invoice.*"
    #[arg(long)]
    event: Option<String>,
    /// Start this far in the past, such as 10m or 1h, instead of now
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, conflicts_with = "after")]
    since: Option<std::time::Duration>,
    /// Start after this delivery id, or at this time
    #[arg(long, value_name = "ID")]
    after: Option<Start>,
    /// The environment variable with the signing secret that your application verifies
    #[arg(long, value_name = "VARIABLE")]
    secret_env: Option<String>,
    /// Forward this header even if a proxy added it; can end in * and be repeated
    #[arg(long, value_name = "NAME")]
    keep_header: Vec<HeaderPattern>,
    /// Omit this header; can end in * and be repeated
    #[arg(long, value_name = "NAME")]
    drop_header: Vec<HeaderPattern>,
    #[command(flatten)]
    api: Api,
}

pub(super) async fn run(invocation: &Invocation, args: &Args) -> Result<Exit, Failure> {
    if !matches!(args.to.scheme(), "http" | "https") {
        return Err(Failure::usage(format!(
            "--to {} is not an HTTP URL such as http://localhost:3000",
            args.to
        )));
    }
    let api = Client::connect(invocation, &args.api)?;
    let source = api
        .get::<SourceDetail>(&format!("sources/{}", args.source), &[])
        .await?;
    let listener = Listener {
        args,
        api,
        http: http_client(&args.to)?,
        signer: signer(invocation, args, &source)?,
    };
    let since = args
        .since
        .and_then(|ago| Utc::now().checked_sub_signed(TimeDelta::from_std(ago).ok()?));
    let start = args
        .after
        .unwrap_or(Start::At(since.unwrap_or_else(Utc::now)));
    let mut filters = vec![("source", args.source.to_string())];
    filters.extend(args.event.iter().map(|event| ("event", event.clone())));
    let mut feed = Feed::new(filters, start);
    let mut new = feed.next(&listener.api).await?;
    invocation.screen.line(format!(
        "Posting deliveries of {} to {}. Press Ctrl-C to stop.",
        args.source, args.to
    ));
    loop {
        // Skip conflicts (a known event id with a different body), because the gateway doesn't pass them to handlers
        // either until an operator acts. Skip erased deliveries too, because they have no body.
        for delivery in new.iter().filter(|delivery| {
            delivery.state != DeliveryState::Conflict && delivery.erased_at.is_none()
        }) {
            let (status, took) = listener.pass_on(delivery.id).await?;
            let answer = status.map_or_else(|| "no answer".to_owned(), |status| status.to_string());
            invocation.screen.line(format!(
                "{}  {:<28} {answer}  {took:.0} ms  (delivery {})",
                clock(delivery.received_at.0),
                text(&delivery.event_type),
                delivery.id
            ));
            let record = json!({"delivery": delivery.id, "event_type": delivery.event_type, "status": status, "ms": took});
            invocation.screen.record(&record);
        }
        new = feed.follow(&listener.api).await?;
    }
}

/// Returns the provider and secret used to sign requests to the local program, or `None` without `--secret-env`.
fn signer(
    invocation: &Invocation,
    args: &Args,
    detail: &SourceDetail,
) -> Result<Option<(Provider, Secret)>, Failure> {
    let Some(variable) = &args.secret_env else {
        return Ok(None);
    };
    let secret = invocation.variable_named_by("--secret-env", variable)?;
    let name = text(&detail.source.row.provider);
    let provider = find(&name).ok_or_else(|| {
        Failure::usage(format!(
            "requests of provider {name} can't be signed here: leave --secret-env out"
        ))
    })?;
    let unusable = |why: String| {
        Failure::usage(format!(
            "{variable} can't sign as {}: {why}",
            provider.title
        ))
    };
    let secret = Secret::new(secret).map_err(|error| unusable(error.to_string()))?;
    provider
        .check_resigning(&secret)
        .map_err(|error| unusable(error.to_string()))?;
    Ok(Some((*provider, secret)))
}

struct Listener<'a> {
    args: &'a Args,
    api: Client,
    http: Caller,
    signer: Option<(Provider, Secret)>,
}

impl Listener<'_> {
    /// Fetches a delivery, its envelope and its body, waiting while the gateway can't be reached.
    async fn fetch(&self, id: Uuid) -> Result<(ApiResponse<Delivery>, Envelope, Vec<u8>), Failure> {
        let mut contact = Contact::default();
        loop {
            let fetching = async {
                let delivery = self
                    .api
                    .get::<Delivery>(&format!("deliveries/{id}"), &[])
                    .await?;
                let envelope = envelope(&self.api, &delivery).await?;
                let body = self.api.bytes(&format!("deliveries/{id}/body")).await?;
                Ok::<_, Failure>(vec![(delivery, envelope, body)])
            };
            let fetched = fetching.await;
            let mut found = match fetched {
                Err(failure) if failure.exit != Exit::Unreachable => return Err(failure),
                fetched => contact.keep(fetched)?,
            };
            if let Some(found) = found.pop() {
                return Ok(found);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Posts a delivery to the local program, waiting until the program accepts connections. Returns the response
    /// status and the duration in milliseconds. The status is `None` if the program closed the connection or timed out.
    async fn pass_on(&self, id: Uuid) -> Result<(Option<u16>, f64), Failure> {
        let Args {
            to,
            keep_header,
            drop_header,
            ..
        } = self.args;
        let (delivery, envelope, body) = self.fetch(id).await?;
        let is_wanted = |line: &&HeaderLine| {
            is_kept(&line.name, keep_header, drop_header).unwrap_or(!line.of_proxy)
        };
        let lines: Vec<HeaderLine> = delivery.headers.iter().filter(is_wanted).cloned().collect();
        let mut headers = received(&lines, self.signer.as_ref().map(|(provider, _)| provider));
        let body = add_envelope(&delivery, &envelope, &mut headers, &body).map_or(body, Into::into);
        headers.push("hookgate-delivery-id", id.to_string());
        if let Some((provider, secret)) = &self.signer {
            let now = Utc::now().timestamp();
            let unsigned = Unsigned {
                method: "POST",
                url: to.as_str(),
                headers: &headers,
                body: &body,
                id: "",
                now,
            };
            headers = resign(provider, &unsigned, secret)
                .map_err(|error| Failure::no(format!("delivery {id} can't be signed: {error}")))?;
        }
        let mut is_told = false;
        loop {
            let mut request = request(Method::POST, to);
            for (name, value) in headers.iter() {
                request = request.header(name, value);
            }
            let begun = Instant::now();
            let answer = async { self.http.status(request.body(body.clone())?).await }.await;
            let took = begun.elapsed().as_secs_f64() * 1000.0;
            match answer {
                Ok(status) => return Ok((Some(status.as_u16()), took)),
                Err(error) if error.is_connect() => {
                    if !is_told {
                        print_stderr(format!(
                            "nothing is listening at {to}; retrying until it accepts connections"
                        ));
                    }
                    is_told = true;
                }
                Err(error) => {
                    print_stderr(format!(
                        "{to} gave no answer to {id}: {}",
                        with_causes(&error)
                    ));
                    return Ok((None, took));
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

pub(super) async fn envelope(api: &Client, delivery: &Delivery) -> Result<Envelope, Failure> {
    Ok(Envelope {
        method: delivery.method.clone(),
        path: delivery.path.clone(),
        query: delivery.query.clone(),
        caller: delivery.caller.clone(),
        tenant: delivery.summary.tenant.clone(),
        metadata: metadata(api, &delivery.summary.source).await?,
        fetched: delivery.summary.fetched,
        test: delivery.summary.test,
        ..Envelope::default()
    })
}

/// The metadata of a source that is an endpoint. It is empty if the API does not show the endpoint, as after its deletion.
async fn metadata(api: &Client, source: &str) -> Result<Option<serde_json::Value>, Failure> {
    if !hookgate_config::is_endpoint(source) {
        return Ok(None);
    }
    match api
        .get::<serde_json::Value>(&format!("endpoints/{source}"), &[])
        .await
    {
        Ok(endpoint) => Ok(endpoint.get("metadata").cloned()),
        Err(failure) if failure.exit == Exit::Unreachable => Err(failure),
        Err(_) => Ok(Some(serde_json::json!({}))),
    }
}

/// Adds the headers with the request's method, path, query, caller, tenant and metadata, as a forward does. Returns the
/// body to post instead of `body`, if the event came by GET.
fn add_envelope(
    delivery: &Delivery,
    envelope: &Envelope,
    headers: &mut Headers,
    body: &[u8],
) -> Option<String> {
    headers.extend(envelope.headers());
    let form = envelope.form(
        find(&delivery.summary.provider).unwrap_or(&Provider::DEFAULT),
        body,
    )?;
    let others = headers
        .iter()
        .filter(|(name, _)| !matches!(*name, "content-type" | "content-encoding"));
    *headers = others.chain([("content-type", FORM.as_bytes())]).collect();
    Some(form)
}

/// Returns the delivery's original headers. Leaves out hop-by-hop headers, `hookgate-*` headers, and headers whose
/// values the API masks. If the request will be signed again, `signer` is the provider whose signature scheme is used.
pub(super) fn received(lines: &[HeaderLine], signer: Option<&Provider>) -> Headers {
    use base64::Engine as _;
    // If the request will be signed again, keep its signature header, although the API masked the value. `resign`
    // replaces the value. It reads the header's name to decide whether to write `webhook-*` or `svix-*` headers.
    let is_replaced = |name: &str| {
        signer.is_some_and(|provider| {
            provider.vouches_in_header(name)
                && provider
                    .families
                    .iter()
                    .any(|family| name.strip_prefix(family) == Some("signature"))
        })
    };
    let mut headers = Headers::new();
    for line in lines {
        let name = line.name.as_str();
        let binary = line
            .value_base64
            .as_ref()
            .and_then(|text| base64::prelude::BASE64_STANDARD.decode(text).ok());
        let value = line.value.clone().map(String::into_bytes).or(binary);
        if is_hop_by_hop(name) || name.starts_with("hookgate-") || name.starts_with("hookgate_") {
            continue;
        }
        match value {
            Some(value) if value != b"***" || is_replaced(name) => headers.push(name, value),
            _ => {}
        }
    }
    headers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_the_gateway_hides_and_what_belongs_to_a_connection_is_left_out() {
        let shown = json!([
            {"name": "host", "value": "hooks.example.com"}, {"name": "x-github-event", "value": "push"},
            {"name": "x-hub-signature-256", "value": "***"}, {"name": "x", "value_base64": "/w=="},
            {"name": "hookgate-delivery-id", "value": "1"},
        ]);
        let headers = received(&serde_json::from_value::<Vec<_>>(shown).unwrap(), None);
        let lines: Vec<(&str, &[u8])> = headers.iter().collect();
        assert_eq!(
            lines,
            [("x-github-event", b"push".as_slice()), ("x", b"\xff")]
        );
    }
}
