//! Makes the requests to one provider's API.
//!
//! Guarantees:
//!
//! - Every request goes to the configured API's origin, whatever a redirect or a paging link says.
//! - Requests keep to a rate, and none is sent while the provider has asked to wait.
//! - No error holds a credential, even if the provider repeats it.

mod error;
mod pace;
mod request;
mod response;

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use chrono::{DateTime, Utc};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep};

pub use error::{ApiError, ErrorKind};
use hookgate_base::locked;
use hookgate_config::{Connection, Rate};
use hookgate_net::BoxError;
use hookgate_net::Dialer;
use hookgate_net::http::endpoint::Wording;
use hookgate_net::http::read_limit::ReadLimit;
use hookgate_net::http::service::{Echoes, Service};
use pace::Pace;
pub(crate) use pace::{Paces, RateLimit, RateLimits};
pub use request::Request;
pub use response::Response;

/// GitHub's payloads reach 25 MB, and its API adds the headers and the response.
const MAX_BODY_BYTES: usize = 64_000_000;
/// The limit for one object with all its nested lists, and for one page of a backfill.
const MAX_OBJECT_BYTES: usize = 32 << 20;
/// Limits how many large objects this process reads at once, whatever its handlers' concurrency.
static LARGE_OBJECT_READS: Semaphore = Semaphore::const_new(2);
/// The longest wait that a provider asks for which is sat out here.
const MAX_RETRY_AFTER_WAIT: Duration = Duration::from_secs(5);
/// The longest wait for a turn within the rate which is sat out here.
const MAX_RATE_LIMIT_WAIT: Duration = Duration::from_secs(65);
/// The same for a fetch, which occupies a handler's slot while it waits.
const MAX_FETCH_RATE_LIMIT_WAIT: Duration = Duration::from_secs(10);
/// A `Date` has whole seconds, and servers renew it only once a second.
const MAX_DATE_LAG: Duration = Duration::from_secs(2);

const WORDING: Wording = Wording {
    url: "repair.api_url",
    secure: "https://",
    plain: "http://",
    tls: "repair.tls",
    public_authority: "",
    doubt: "",
};

const OBJECTS_WORDING: Wording = Wording {
    url: "api",
    tls: "tls",
    ..WORDING
};

/// What a client is used for.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Repair,
    Objects,
}

/// Clones share the connections and the rate.
#[derive(Clone)]
pub struct Client(Arc<Shared>);

struct Shared {
    base: Url,
    service: Service,
    purpose: Purpose,
    /// The secrets in the URLs of this client's requests.
    url_secrets: Mutex<Echoes>,
    reads: RateLimit,
    max_read_wait: Duration,
    /// Limits a backfill to half of `reads`.
    background: Mutex<Pace>,
    resends: Mutex<Pace>,
    budget: Mutex<Pace>,
    /// The `Date` of the last answer that had one, and when its request was under way.
    dated: Mutex<Option<(DateTime<Utc>, Range<Instant>)>>,
}

impl Client {
    pub(crate) fn new(
        base: Url,
        connection: Connection,
        dialer: &Dialer,
        purpose: Purpose,
        reads: RateLimit,
    ) -> Result<Self, BoxError> {
        let (wording, max_read_wait) = match purpose {
            Purpose::Repair => (&WORDING, MAX_RATE_LIMIT_WAIT),
            Purpose::Objects => (&OBJECTS_WORDING, MAX_FETCH_RATE_LIMIT_WAIT),
        };
        let service = Service::new(base.clone(), connection, wording, dialer)?;
        let (background, resends, budget, dated) = Default::default();
        Ok(Self(Arc::new(Shared {
            base,
            service,
            purpose,
            url_secrets: Mutex::default(),
            reads,
            max_read_wait,
            background,
            resends,
            budget,
            dated,
        })))
    }

    /// Keeps a secret that is part of URLs out of the errors of all requests.
    pub(crate) fn hide(&self, secret: &str) {
        locked(&self.0.url_secrets).add(secret);
    }

    /// A new limit for one response, or for several that are held in memory together.
    pub(crate) fn read_limit(&self) -> Arc<ReadLimit> {
        Arc::new(match self.0.purpose {
            Purpose::Repair => ReadLimit::new(MAX_BODY_BYTES),
            Purpose::Objects => ReadLimit::new(MAX_OBJECT_BYTES).sharing(&LARGE_OBJECT_READS),
        })
    }

    /// Every request counts towards `reads`.
    pub(crate) fn set_rates(&self, reads: Rate, resends: Option<Rate>, budget: Option<Rate>) {
        locked(&self.0.reads).rate = Some(reads);
        locked(&self.0.resends).rate = resends;
        locked(&self.0.budget).rate = budget;

        let half = match reads.jobs / 2 {
            0 => Rate {
                per: reads.per * 2,
                ..reads
            },
            jobs => Rate { jobs, ..reads },
        };
        locked(&self.0.background).rate = Some(half);
    }

    pub(crate) async fn wait_for_background_turn(&self) -> Result<(), ApiError> {
        turn(&self.0.background, MAX_RATE_LIMIT_WAIT).await
    }

    /// The latest requests, for whichever client has the source's next turn. `now` is the database's time.
    pub(crate) fn paces(&self, now: DateTime<Utc>) -> Paces {
        let Shared {
            reads,
            resends,
            budget,
            ..
        } = &*self.0;
        Paces {
            at: now,
            used: [&**reads, resends, budget].map(|pace| locked(pace).used(Instant::now())),
        }
    }

    pub(crate) fn resume(&self, paces: &Paces, now: DateTime<Utc>) {
        let Shared {
            reads,
            resends,
            budget,
            ..
        } = &*self.0;
        for (pace, used) in [&**reads, resends, budget].into_iter().zip(&paces.used) {
            locked(pace).resume(
                used,
                (now - paces.at).to_std().unwrap_or_default(),
                Instant::now(),
            );
        }
    }

    /// Waits until the rate of resends allows another.
    pub(crate) async fn wait_to_resend(&self) -> Result<(), ApiError> {
        locked(&self.0.budget).count(Instant::now());
        turn(&self.0.resends, MAX_RATE_LIMIT_WAIT).await
    }

    pub(crate) fn resend_wait(&self) -> Duration {
        locked(&self.0.resends)
            .wait(Instant::now())
            .max(locked(&self.0.budget).wait(Instant::now()))
    }

    /// What the provider's clock may show now.
    pub(crate) fn clock(&self) -> Option<Range<DateTime<Utc>>> {
        let (date, under_way) = locked(&self.0.dated).clone()?;
        let after = |span| date.checked_add_signed(chrono::TimeDelta::from_std(span).ok()?);
        Some(after(under_way.end.elapsed())?..after(under_way.start.elapsed() + MAX_DATE_LAG)?)
    }

    /// Sends nothing for this long.
    pub fn pause(&self, wait: Duration) {
        locked(&self.0.reads).pause(Instant::now(), wait);
    }

    async fn ready(&self) -> Result<(), ApiError> {
        turn(&self.0.reads, self.0.max_read_wait).await?;
        loop {
            let left = locked(&self.0.reads).paused(Instant::now());
            if left.is_zero() {
                return Ok(());
            }
            if left > MAX_RETRY_AFTER_WAIT {
                return Err(
                    ApiError::refused("the provider has asked for a pause").limited_for(left)
                );
            }
            sleep(left).await;
        }
    }
}

async fn turn(pace: &Mutex<Pace>, max_wait: Duration) -> Result<(), ApiError> {
    let wait = locked(pace).take(Instant::now(), max_wait);
    let wait = wait.map_err(|wait| {
        ApiError::refused("the provider's rate limit is used up").limited_for(wait)
    })?;
    if !wait.is_zero() {
        sleep(wait).await;
    }
    Ok(())
}

/// Encodes a text as one segment of a path, or as a name or value in a query.
pub(crate) fn encoded(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}

/// The query of a paging link. Asking with it on the API's own path works wherever the link points.
pub(crate) fn query_of(link: &str) -> Option<&str> {
    link.split('#')
        .next()?
        .split_once('?')
        .map(|(_, query)| query)
        .filter(|query| !query.is_empty())
}
