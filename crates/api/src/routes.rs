//! Builds the operator listener's routes from `route_table.rs`, and checks each request's role and query parameters
//! against that table.

use std::sync::Arc;

use axum::extract::{Extension, Request, State};
use axum::handler::Handler;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use axum::routing::{self, MethodRouter};
use axum::{Json, Router};
use futures_util::future::BoxFuture;
use hookgate_base::Startup;

use crate::caller::{Caller, Role};
use crate::error::ApiError;
use crate::openapi::{DescribeHandler, Description};
use crate::parameters::{Parameter, Parameters};
use crate::{Operator, idempotent_requests};

/// The path prefix of all API routes.
pub const API: &str = "/api/v1";

/// The routes that answer while the start waits for the database. The others get 503.
const WITHOUT_DATABASE: [&str; 5] = [
    "/intake",
    "/intake/set-aside",
    "/refusals",
    "/reload",
    "/session",
];

/// The argument through which a route's handler gets the [`Operator`].
pub type OperatorState = State<Arc<Operator>>;

/// What most handlers return: JSON with status 200, or a problem.
pub type JsonResult<T> = Result<Json<T>, ApiError>;

/// An entry of the route table (`route_table.rs`).
#[derive(Debug, Clone)]
pub struct Route {
    pub method: &'static str,
    pub path: String,
    /// A one-sentence summary of the route, shown on the index page (`/`) and in `/openapi.json`.
    pub(crate) says: &'static str,
    /// The lowest role that may call the route, or `None` if no token is needed.
    pub role: Option<Role>,
    /// Whether a caller who is confined to a tenant may call the route.
    pub(crate) is_for_tenants: bool,
    pub(crate) parameters: &'static [Parameter],
    /// Builds the route's OpenAPI description from its handler's types.
    pub describe: Describe,
}

pub type Describe = fn(&mut Description<'_>);

impl Route {
    fn in_api(
        method: &'static str,
        path: &str,
        says: &'static str,
        role: Role,
        describe: Describe,
    ) -> Self {
        let path = format!("{API}{path}");
        Self {
            method,
            path,
            says,
            role: Some(role),
            is_for_tenants: false,
            parameters: &[],
            describe,
        }
    }

    pub(crate) fn takes_idempotency_key(&self) -> bool {
        self.path
            .strip_prefix(API)
            .is_some_and(|path| idempotent_requests::covers(self.method, path))
    }
}

/// The routes added so far.
#[derive(Debug, Default)]
pub struct Routes {
    pub router: Router<Arc<Operator>>,
    pub all: Vec<Route>,
}

impl Routes {
    /// Adds a read-only API route. Any valid token may call it, unless it is confined to a tenant.
    pub fn get<T, H: Handler<T, Arc<Operator>> + DescribeHandler<T>>(
        self,
        path: &str,
        says: &'static str,
        parameters: &'static [Parameter],
        handler: H,
    ) -> Self {
        let route = Route {
            parameters,
            ..Route::in_api("GET", path, says, Role::Read, H::describe)
        };
        self.guarded(path, route, erased("GET", handler))
    }

    /// Like [`Routes::get`], and open to callers who are confined to a tenant. The handler must show nothing of other
    /// tenants, and answer their ids like unknown ones. A list must take [`super::parameters::TENANT`].
    pub fn get_for_tenants<T, H: Handler<T, Arc<Operator>> + DescribeHandler<T>>(
        self,
        path: &str,
        says: &'static str,
        parameters: &'static [Parameter],
        handler: H,
    ) -> Self {
        let route = Route::in_api("GET", path, says, Role::Read, H::describe);
        self.guarded(
            path,
            Route {
                parameters,
                is_for_tenants: true,
                ..route
            },
            erased("GET", handler),
        )
    }

    /// Adds an API route that modifies data. Callers need at least `role`.
    pub fn post<T, H: Handler<T, Arc<Operator>> + DescribeHandler<T>>(
        self,
        role: Role,
        path: &str,
        says: &'static str,
        handler: H,
    ) -> Self {
        self.changing(
            path,
            Route::in_api("POST", path, says, role, H::describe),
            erased("POST", handler),
        )
    }

    /// Like [`Routes::post`], with the duties of [`Routes::get_for_tenants`].
    pub fn post_for_tenants<T, H: Handler<T, Arc<Operator>> + DescribeHandler<T>>(
        self,
        role: Role,
        path: &str,
        says: &'static str,
        handler: H,
    ) -> Self {
        let route = Route {
            is_for_tenants: true,
            ..Route::in_api("POST", path, says, role, H::describe)
        };
        self.changing(path, route, erased("POST", handler))
    }

    fn changing(self, path: &str, route: Route, mut handler: MethodRouter<Arc<Operator>>) -> Self {
        if route.takes_idempotency_key() {
            handler = handler.route_layer(from_fn(idempotent_requests::once));
        }
        self.guarded(
            path,
            route,
            handler.route_layer(from_fn(unless_commits_wait)),
        )
    }

    fn guarded(self, path: &str, route: Route, handler: MethodRouter<Arc<Operator>>) -> Self {
        let (role, parameters) = (route.role, route.parameters);
        let admitted =
            from_fn(move |request: Request, next: Next| admit(role, parameters, request, next));
        let handler = if WITHOUT_DATABASE.contains(&path) {
            handler
        } else {
            handler.route_layer(from_fn(once_started))
        };
        self.add(path, route, handler.route_layer(admitted))
    }

    /// Adds a route outside `/api/v1`. The route ignores query parameters instead of refusing them, because monitoring
    /// tools and browsers may add their own.
    pub fn beside<T, H: Handler<T, Arc<Operator>> + DescribeHandler<T>>(
        self,
        method: &'static str,
        path: &str,
        role: Option<Role>,
        says: &'static str,
        handler: H,
    ) -> Self {
        let route = Route {
            path: path.to_owned(),
            role,
            ..Route::in_api(method, path, says, Role::Read, H::describe)
        };
        self.add(path, route, erased(method, handler))
    }

    fn add(mut self, path: &str, route: Route, handler: MethodRouter<Arc<Operator>>) -> Self {
        let is_closed = route.role.is_some() && !route.is_for_tenants;
        let handler = if is_closed {
            handler.route_layer(from_fn(refuse_tenants))
        } else {
            handler
        };
        self.all.push(route);
        Self {
            router: self.router.route(path, handler),
            ..self
        }
    }
}

/// Hides a handler's type from axum. The compiler would otherwise prove in each of axum's layers, for each handler anew,
/// that its future is `Send`, which took a third of this crate's build.
fn erased<T, H: Handler<T, Arc<Operator>>>(
    method: &str,
    handler: H,
) -> MethodRouter<Arc<Operator>> {
    on(
        method,
        Arc::new(move |operator, request| Box::pin(handler.clone().call(request, operator))),
    )
}

type AnyHandler = Arc<dyn Fn(Arc<Operator>, Request) -> BoxFuture<'static, Response> + Send + Sync>;

fn on(method: &str, handler: AnyHandler) -> MethodRouter<Arc<Operator>> {
    let handler = move |State(operator), request| handler(operator, request);
    if method == "GET" {
        routing::get(handler)
    } else {
        routing::post(handler)
    }
}

/// Refuses a caller who is confined to a tenant, before anything else is looked at.
async fn refuse_tenants(
    caller: Caller,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    if caller.tenant.is_some() {
        return Err(ApiError::Confined("This route concerns the whole gateway."));
    }
    Ok(next.run(request).await)
}

/// Refuses the request if the caller's role is too low or a query parameter is unknown. The role is checked first.
async fn admit(
    role: Option<Role>,
    known: &'static [Parameter],
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let caller = request
        .extensions()
        .get::<Caller>()
        .ok_or(ApiError::Unauthorized)?;
    if let Some(role) = role.filter(|role| caller.role < *role) {
        return Err(ApiError::RoleTooLow(role.as_str()));
    }
    let mut parameters = Parameters::parse(request.uri(), known)?;
    parameters.confine(caller)?;
    request.extensions_mut().insert(parameters);
    Ok(next.run(request).await)
}

/// Refuses the request while the start is not complete. A gateway adds its [`Startup`] to the router as an extension.
async fn once_started(request: Request, next: Next) -> Result<Response, ApiError> {
    if request
        .extensions()
        .get::<Startup>()
        .is_some_and(|startup| !startup.is_complete())
    {
        return Err(ApiError::Starting);
    }
    Ok(next.run(request).await)
}

/// Answers a change whose commit would wait for a standby, without an end. Giving it up is like a caller who hangs up.
async fn unless_commits_wait(
    Extension(operator): Extension<Arc<Operator>>,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let replication = &operator.recording.replication;
    if !replication.is_required() {
        return Ok(next.run(request).await);
    }
    if let Some(why) = replication.why_commits_wait() {
        return Err(ApiError::NoStandby {
            why,
            has_begun: false,
        });
    }
    tokio::select! {
        biased;
        response = next.run(request) => Ok(response),
        why = replication.until_commits_wait() => Err(ApiError::NoStandby { why, has_begun: true }),
    }
}

/// Formats the routes as text, one per line.
pub fn index(routes: &[Route]) -> String {
    let line = |Route {
                    method,
                    path,
                    says,
                    parameters,
                    ..
                }: &Route| {
        let parameters: String = parameters
            .iter()
            .map(|parameter| format!(" {}=", parameter.name))
            .collect();
        let parameters = if parameters.is_empty() {
            parameters
        } else {
            format!(" ?{}", parameters.trim_start())
        };
        format!("{method:<4} {path:<34} {says}{parameters}\n")
    };
    routes.iter().map(line).collect()
}
