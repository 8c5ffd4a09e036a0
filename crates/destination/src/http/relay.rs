//! Reads a destination's response, and selects the parts that are relayed to the webhook's sender.

use std::time::Duration;

use hookgate_base::answers::{Answer, LARGEST};
use http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE};
use http::{HeaderName, Response};
use http_body_util::{BodyExt, LengthLimitError, Limited};
use hyper::body::Incoming;

/// The response headers that are relayed to the sender. They all describe the body. Other headers, such as `Set-Cookie`
/// and `Location`, are meant for hookgate and not for the sender.
const PASSED_ON: [HeaderName; 4] = [CONTENT_TYPE, CONTENT_ENCODING, CONTENT_LANGUAGE, CACHE_CONTROL];

/// Reads a whole 2xx response. Returns `None` if the body is too large, can't be read or takes longer than `limit`. In
/// that case, a forward with `respond` still completes its job, and the sender gets the source's usual response.
pub(super) async fn answer(response: Response<Incoming>, limit: Duration) -> Option<Answer> {
    let status = response.status();
    let passed_on = |name: HeaderName| Some((name.clone(), response.headers().get(&name)?.clone()));
    let headers = PASSED_ON.into_iter().filter_map(passed_on).collect();
    let why = match tokio::time::timeout(limit, Limited::new(response.into_body(), LARGEST).collect()).await {
        Ok(Ok(body)) => return Some(Answer { status, headers, body: body.to_bytes() }),
        Ok(Err(error)) if error.is::<LengthLimitError>() => {
            format!("the response body has more than {} kB", LARGEST / 1024)
        }
        Ok(Err(error)) => hookgate_base::with_causes(&*error),
        Err(_) => "reading the response body timed out".to_owned(),
    };
    tracing::warn!(why, "answer.not_relayed: the destination's answer can't be passed on");
    None
}
