//! Keeps a forward's OAuth2 access token. However many jobs need one, one request for a token runs at a time.

mod grant;
mod schedule;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Shared};
use hookgate_base::locked;
use hookgate_config::{ForwardSettings, OAuth2Settings};
use hookgate_net::{BoxError, Dialer};
use http::HeaderValue;
use tokio::time::Instant;

use grant::{Grant, Granted, NotGranted};
use schedule::Schedule;

/// A job waits this long for the end of a pause between requests for a token. During a longer one, it fails.
const MAX_PAUSE_WAIT: Duration = Duration::from_secs(4);

/// A request for a token, whose result all that wait for it share.
type TokenRequest = Shared<BoxFuture<'static, Result<HeaderValue, String>>>;

pub(super) struct Tokens {
    grant: Grant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    schedule: Schedule,
    pending_request: Option<TokenRequest>,
}

impl Tokens {
    /// Asks nobody until the first token is needed.
    pub(super) fn new(
        oauth2: &OAuth2Settings,
        forward: &ForwardSettings,
        dialer: &Dialer,
    ) -> Result<Arc<Self>, BoxError> {
        Ok(Arc::new(Self {
            grant: Grant::new(oauth2, forward, dialer)?,
            state: Mutex::default(),
        }))
    }

    /// The value of the header `authorization`. While a token is valid, the next one is fetched in the background.
    /// Otherwise this waits at most `limit` for it.
    pub(super) async fn header(self: &Arc<Self>, limit: Duration) -> Result<HeaderValue, String> {
        let pending_request = {
            let mut state = locked(&self.state);
            let now = Instant::now();
            let State {
                schedule,
                pending_request,
            } = &mut *state;
            let (pause, why) = schedule.pause(now);
            match schedule.token(now) {
                Some((header, is_due)) => {
                    if is_due && pause.is_zero() && pending_request.is_none() {
                        *pending_request = Some(self.request_after(pause));
                    }
                    return Ok(header);
                }
                None if pending_request.is_none() && pause > MAX_PAUSE_WAIT => {
                    return Err(format!(
                        "{why} (the next token is asked for in {} s)",
                        pause.as_secs()
                    ));
                }
                None => pending_request
                    .get_or_insert_with(|| self.request_after(pause))
                    .clone(),
            }
        };
        tokio::time::timeout(limit, pending_request)
            .await
            .unwrap_or_else(|_| Err("none came in time".to_owned()))
    }

    /// The request is a task, so that it goes on if the job that caused it has less time than the endpoint takes.
    fn request_after(self: &Arc<Self>, pause: Duration) -> TokenRequest {
        let tokens = Arc::clone(self);
        let task = tokio::spawn(async move {
            tokio::time::sleep(pause).await;
            let asked = Instant::now();
            let answer = tokens.grant.request_token().await;
            let mut state = locked(&tokens.state);
            state.pending_request = None;
            match answer {
                Ok(Granted { header, lifetime }) => {
                    state.schedule.granted(header.clone(), lifetime, asked);
                    Ok(header)
                }
                Err(NotGranted { why, retry_after }) => {
                    state
                        .schedule
                        .not_granted(why.clone(), retry_after, Instant::now());
                    Err(why)
                }
            }
        });
        task.map(|ended| ended.unwrap_or_else(|error| Err(error.to_string())))
            .boxed()
            .shared()
    }

    pub(super) fn accepted(&self) {
        locked(&self.state).schedule.accepted();
    }

    /// The destination has answered 401 to this header.
    pub(super) fn refused(&self, sent: &HeaderValue) {
        locked(&self.state).schedule.refused(sent);
    }
}
