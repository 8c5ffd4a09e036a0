//! Reads a destination's response, and selects the parts that are relayed to the webhook's sender.

use std::time::Duration;

use bytes::BytesMut;
use http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LANGUAGE, CONTENT_TYPE};
use http::{HeaderName, Response};
use http_body_util::BodyExt;
use hyper::body::Incoming;

use crate::answers::{Answer, LARGEST};

/// The response headers that are relayed to the sender. They all describe the body. Other headers, such as `Set-Cookie`
/// and `Location`, are meant for hookgate and not for the sender.
const PASSED_ON: [HeaderName; 4] = [CONTENT_TYPE, CONTENT_ENCODING, CONTENT_LANGUAGE, CACHE_CONTROL];

/// Reads a whole 2xx response. Returns `None` if the body is too large, can't be read or takes longer than `limit`. In
/// that case, a forward with `respond` still completes its job, and the sender gets the source's usual response.
pub(super) async fn answer(response: Response<Incoming>, limit: Duration) -> Option<Answer> {
    let status = response.status();
    let passed_on = |name: HeaderName| Some((name.clone(), response.headers().get(&name)?.clone()));
    let headers = PASSED_ON.into_iter().filter_map(passed_on).collect();
    let mut body = BytesMut::new();
    let mut frames = response.into_body();
    let reading = async {
        while let Some(frame) = frames.frame().await {
            let Ok(chunk) = frame.map_err(|error| crate::error::with_causes(&error))?.into_data() else {
                continue;
            };
            if body.len() + chunk.len() > LARGEST {
                return Err(format!("the response body has more than {} kB", LARGEST / 1024));
            }
            body.extend_from_slice(&chunk);
        }
        Ok(())
    };
    let read = tokio::time::timeout(limit, reading)
        .await
        .unwrap_or_else(|_| Err("reading the response body timed out".to_owned()));
    match read {
        Ok(()) => Some(Answer { status, headers, body: body.freeze() }),
        Err(why) => {
            tracing::warn!(why, "answer.not_relayed: the destination's answer can't be passed on");
            None
        }
    }
}
