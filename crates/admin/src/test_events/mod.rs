//! Sends a test event to a source: a sample or an operator's own body, signed as by `send`.
//!
//! It needs the role `admin`. Handlers act on a body of the caller's choice as if the provider had sent it, and that
//! can't be undone. `receive/arrival/test_event.rs` keeps it apart from real events.

mod api;

use hookgate_api::openapi::Created;
use hookgate_api::{
    ApiError, Body, Caller, Json, JsonResult, Operator, OperatorState, Page, Path, Role, Routes,
};
use hookgate_providers::{Provider, Secret};
use hookgate_receive::producers::test_event::Target;
use hookgate_store::database::query;
use hookgate_store::sql::admin::audit::audit;
use serde_json::json;
use uuid::Uuid;

use crate::sample::error::SampleError;
use crate::sample::{SampleSpec, SignedRequest, insert_secret, signed, unsigned};
use api::{EventSample, TestEvent, TestEventRequest};

#[rustfmt::skip]
pub(crate) fn table(routes: Routes) -> Routes {
    routes
        .get("/sources/{name}/samples", "Lists the sample events of a source or endpoint, or explains why test events are unavailable", &[], samples)
        .post(Role::Admin, "/sources/{name}/test-events", "Sends a test event to a source or endpoint; its real handlers run", send)
}

/// The type of the sample for a provider that has none.
const PLAIN: &str = "test.event";
const MAX_EVENT_TYPE_LENGTH: usize = 200;

async fn samples(
    operator: OperatorState,
    Path(name): Path<String>,
) -> JsonResult<Page<EventSample>> {
    let target = target(&operator, &name).await?;
    let provider = target.provider();
    let known = provider.samples.iter().map(|sample| sample.event);
    let mut items = Vec::new();
    for event in known.chain(provider.samples.is_empty().then_some(PLAIN)) {
        let id = new_id(provider);
        let (_, body) = unsigned(&SampleSpec::new(provider, event, &id, ""))
            .map_err(|why| ApiError::Conflict(why.to_string()))?;
        items.push(EventSample {
            event: event.to_owned(),
            body: String::from_utf8_lossy(&body).into_owned(),
        });
    }
    Ok(Json(Page { items, next: None }))
}

/// The audit record commits first, so that no test event goes unaudited.
async fn send(
    operator: OperatorState,
    caller: Caller,
    Path(name): Path<String>,
    Body(TestEventRequest { event, body }): Body<TestEventRequest>,
) -> Result<Created<TestEvent>, ApiError> {
    if event.len() > MAX_EVENT_TYPE_LENGTH || event.contains(char::is_control) {
        return Err(ApiError::Invalid(format!(
            "event: give the event's type, as one line of at most {MAX_EVENT_TYPE_LENGTH} bytes"
        )));
    }
    let target = target(&operator, &name).await?;
    let request = sign(&target, &event, body.as_deref())
        .map_err(|why| ApiError::invalid(why.message.as_str()))?;
    let verified = target
        .verify(
            request.method,
            &request.query,
            &request.headers,
            &request.body,
        )
        .await;
    let arrival = verified.map_err(|why| ApiError::Invalid(why.to_string()))?;
    let detail = json!({"delivery": arrival.id, "own_body": body.is_some()});
    query(&operator.pool, async |conn| {
        audit(conn, &caller.name, "source.test", &name, &detail).await
    })
    .await?;
    let recorded = target
        .record(arrival)
        .await
        .map_err(|_| sqlx::Error::PoolTimedOut)?;
    Ok(Created(TestEvent {
        delivery: recorded.delivery,
        status: recorded.status.as_str().to_owned(),
    }))
}

/// Finds the source, and checks that this process can sign for it.
async fn target(operator: &Operator, name: &str) -> Result<Target, ApiError> {
    let target = operator
        .receiving
        .test_target(name)
        .await
        .map_err(|why| ApiError::Conflict(why.to_string()))?;
    let event = target
        .provider()
        .samples
        .first()
        .map_or(PLAIN, |sample| sample.event);
    sign(&target, event, None).map_err(|why| ApiError::Conflict(why.to_string()))?;
    Ok(target)
}

/// Signs with the first secret that can. A public key, for example, only verifies.
fn sign(target: &Target, event: &str, body: Option<&str>) -> Result<SignedRequest, SampleError> {
    let provider = target.provider();
    let (id, url) = (new_id(provider), target.url());
    let spec = SampleSpec {
        now: target.now(),
        ..SampleSpec::new(provider, event, &id, &url)
    };
    let with = |secret: &Secret| {
        let token = str::from_utf8(secret.expose()).ok();
        // Bodies are shown, so a secret goes only into those in which the provider has it too.
        let body = body.map(|body| {
            insert_secret(
                body.into(),
                token.filter(|_| writes(provider, "{{secret}}")),
            )
        });
        signed(
            &SampleSpec {
                token,
                data: body.as_deref(),
                ..spec
            },
            secret,
        )
    };
    let made = target.secrets().iter().map(with).reduce(Result::or);
    made.unwrap_or_else(|| {
        Err(SampleError::new(
            "the source has no secret yet, so nothing can be signed for it",
        ))
    })
}

/// A number if the provider's ids are numbers, so that the id keeps its type in a pasted body.
fn new_id(provider: &Provider) -> String {
    let id = Uuid::now_v7();
    if writes(provider, "{{number}}") {
        (id.as_u128() % (1 << 48) + 1).to_string()
    } else {
        id.to_string()
    }
}

fn writes(provider: &Provider, placeholder: &str) -> bool {
    provider
        .samples
        .iter()
        .any(|sample| sample.body.contains(placeholder))
}
