//! `/mcp/NAME`: admits a caller, reads its message, and hands that to the SDK.
//! <https://modelcontextprotocol.io/specification/2026-07-28/basic/transports>

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use arc_swap::ArcSwap;
use axum::Router;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use hookgate_config::{Guards, declared_name, tools_of};
use hookgate_receive::Ingest;
use hookgate_receive::limits::body::BodyLimits;
use hookgate_receive::response;
use http::header::{HOST, ORIGIN, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use http_body_util::Full;
use rmcp::transport::streamable_http_server::session::never::NeverSessionManager;
use rmcp::transport::streamable_http_server::{StreamableHttpServerConfig, StreamableHttpService};
use tower::ServiceExt;

use super::Tools;
use super::caller::Caller;
use super::command::Source;
use super::route::Proxy;
use super::server::{Message, Server, Target, Unauthorized};
use crate::outcome::Challenge;

#[derive(Clone)]
struct Sources {
    router: Router,
    tools: Arc<Tools>,
    limits: BodyLimits,
    active_guards: ActiveGuards,
}

/// The active guards, where this process's file has others.
type ActiveGuards = Arc<ArcSwap<BTreeMap<String, Guards>>>;

/// Adds `/mcp/SOURCE` to the router of `/in/SOURCE`.
pub fn beside_sources(
    router: Router,
    tools: Arc<Tools>,
    limits: BodyLimits,
    active_guards: ActiveGuards,
) -> Router {
    let sources = Sources {
        router: router.clone(),
        tools,
        limits,
        active_guards,
    };
    router.route("/mcp/{*address}", any(serve_source).with_state(sources))
}

async fn serve_source(State(sources): State<Sources>, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    // The source's name, and its URL key if it has one.
    let address = parts
        .uri
        .path()
        .strip_prefix("/mcp/")
        .unwrap_or_default()
        .trim_end_matches('/');
    let name = address.split('/').next().unwrap_or_default();
    let offered = sources.tools.0.load_full();
    let Some(tools) = offered.by_source.get(declared_name(name)).cloned() else {
        return response::unknown_source();
    };
    let guarded = tools_of(declared_name(name));
    let active_guards = sources.active_guards.load_full();
    let guards = offered
        .guards
        .get(&guarded)
        .zip(active_guards.get(&guarded));
    let is_outdated = |tool: &String| {
        guards.is_some_and(|(own, active_guards)| own.conflict_for_tool(active_guards, tool))
    };
    let outdated = tools
        .iter()
        .map(|tool| tool.name.to_string())
        .filter(is_outdated)
        .collect();
    let source = Source::new(sources.router, address, &parts);
    match source.admit().await {
        Ok(max_body) => {
            serve(
                Server {
                    tools,
                    outdated,
                    target: Target::Source(source),
                },
                (parts, body),
                &sources.limits,
                max_body,
            )
            .await
        }
        Err(mut refusal) => {
            if refusal.status() == StatusCode::UNAUTHORIZED {
                refusal
                    .headers_mut()
                    .insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            }
            *refusal
        }
    }
}

/// Answers `/mcp/NAME` before the router of the proxy `name` does, as long as that has tools.
///
/// They are not served beside the sources, whose port is open to the internet. An API that trusts its network would
/// then be open too.
pub fn beside_proxy(
    name: &str,
    router: Router,
    tools: Arc<Tools>,
    limits: BodyLimits,
    ingest: Weak<Ingest>,
) -> Router {
    let proxied = Arc::new(Proxied {
        name: name.to_owned(),
        router: router.clone(),
        tools,
        limits,
        ingest,
    });
    let answer = any(serve_proxy).with_state(proxied);
    router
        .route(&format!("/mcp/{name}"), answer.clone())
        .route(&format!("/mcp/{name}/"), answer)
}

struct Proxied {
    name: String,
    router: Router,
    tools: Arc<Tools>,
    limits: BodyLimits,
    ingest: Weak<Ingest>,
}

async fn serve_proxy(State(proxied): State<Arc<Proxied>>, request: Request) -> Response {
    let offered = proxied.tools.0.load_full();
    let router = proxied.router.clone();
    let Some(tools) = offered.by_proxy.get(&proxied.name).cloned() else {
        let Ok(response) = router.oneshot(request).await;
        return response;
    };
    let (parts, body) = request.into_parts();
    let proxy = Proxy {
        name: proxied.name.clone(),
        router,
        caller: Caller::from_request(&parts),
        ingest: proxied.ingest.clone(),
    };
    serve(
        Server {
            tools,
            outdated: Vec::new(),
            target: Target::Proxy(proxy),
        },
        (parts, body),
        &proxied.limits,
        offered.max_body,
    )
    .await
}

async fn serve(
    server: Server,
    (mut parts, body): (Parts, Body),
    limits: &BodyLimits,
    max_body: usize,
) -> Response {
    if !has_own_origin(&parts) {
        let why = "web pages of other sites can't call these tools: send the request without the header Origin";
        return (StatusCode::FORBIDDEN, why).into_response();
    }
    let (body, _memory) = match limits.read(&parts, body, max_body).await {
        Ok(read) => read,
        Err(why) => return response::body_error(why),
    };
    parts.extensions.insert(Message(body.clone()));
    let unauthorized = Unauthorized::default();
    parts.extensions.insert(unauthorized.clone());
    parts
        .headers
        .entry(HOST)
        .or_insert(HeaderValue::from_static("localhost"));
    let config = StreamableHttpServerConfig::default()
        .with_legacy_session_mode(false)
        .with_json_response(true)
        .disable_allowed_hosts()
        .with_max_request_body_bytes(max_body);
    let service = StreamableHttpService::new(
        move || Ok(server.clone()),
        Arc::new(NeverSessionManager::default()),
        config,
    );
    let mut response = service
        .handle(http::Request::from_parts(parts, Full::new(body)))
        .await
        .map(Body::new);
    // Only this makes a client renew its token: <https://modelcontextprotocol.io/specification/2025-11-25/basic/authorization>
    if let Some(Challenge(challenges)) = unauthorized.0.get() {
        *response.status_mut() = StatusCode::UNAUTHORIZED;
        response.headers_mut().extend(
            challenges
                .iter()
                .map(|challenge| (WWW_AUTHENTICATE, challenge.clone())),
        );
        response
            .headers_mut()
            .entry(WWW_AUTHENTICATE)
            .or_insert(HeaderValue::from_static("Bearer"));
    }
    response
}

/// The specification demands a check of `Origin` against DNS rebinding. Such a page has its own name in `Host` too, so
/// that proves something only for an address, for `localhost`, or with TLS.
fn has_own_origin(parts: &Parts) -> bool {
    let Some(origin) = parts.headers.get(ORIGIN) else {
        return true;
    };
    let host = parts
        .headers
        .get(HOST)
        .and_then(|host| host.to_str().ok())
        .or(parts.uri.authority().map(|it| it.as_str()));
    let Some(origin) = origin
        .to_str()
        .ok()
        .and_then(|origin| origin.parse::<http::Uri>().ok())
    else {
        return false;
    };
    let name = origin.host().unwrap_or_default();
    let is_fixed =
        name == "localhost" || name.starts_with('[') || name.parse::<std::net::IpAddr>().is_ok();
    origin
        .authority()
        .zip(host)
        .is_some_and(|(own, host)| own == host)
        && (is_fixed || origin.scheme_str() == Some("https"))
}
