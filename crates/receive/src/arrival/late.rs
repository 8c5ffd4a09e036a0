//! Preserves the order of requests that may be recorded after newer ones, because they waited in the intake log or the
//! quarantine. Such a request gets a [`Place`]: when it was received, and when its sender got a response. Its jobs are
//! queued before those of requests that were received after that response.

use std::time::Duration;

use chrono::{DateTime, TimeDelta, Utc};
use hookgate_store::database::single_on;
use hookgate_store::sql::ordering::place::Place;
use hookgate_store::sql::queue::lanes::IDLE_LANE_RETENTION;
use hookgate_store::sql::retention::expired;
use sqlx::{PgConnection, PgPool};

use super::Arrival;

impl Arrival {
    /// Notes that the sender has its answer at about this time, even if the request is not in the database by then.
    ///
    /// A write that was given up needs this as much as its copy in the intake log, because it may still reach the
    /// database first.
    pub(crate) fn set_response_time(&mut self, answered_at: DateTime<Utc>) {
        self.place = Some(Place {
            received_at: self.received_at,
            answered_at,
            is_unsure: false,
        });
    }

    /// Notes that the sender has its answer within this time of the receipt.
    pub(crate) fn set_response_deadline(&mut self, time: Duration) {
        let time = TimeDelta::from_std(time).ok();
        if let Some(at) = time.and_then(|time| self.received_at.checked_add_signed(time)) {
            self.set_response_time(at);
        }
    }

    /// Notes that the request comes from the quarantine.
    pub(crate) fn mark_released(&mut self) {
        // Only an operator releases an interaction, so its jobs run however old it is.
        if self.is_interaction() {
            self.sender.get_or_insert_default().released = true;
        }
        self.is_late = true;
        self.place = Some(Place {
            received_at: self.received_at,
            answered_at: self.received_at,
            is_unsure: true,
        });
    }
}

/// Finds the late requests that may have been overtaken so long ago that their lanes no longer show it. After a long
/// outage of the database these are none, because nothing was recorded meanwhile. Asks only if a request is that old.
pub(crate) async fn flag_uncertain_order<'a>(
    pool: &PgPool,
    conn: &mut PgConnection,
    arrivals: impl Iterator<Item = &'a mut Arrival>,
    now: DateTime<Utc>,
) -> sqlx::Result<()> {
    let forgotten = now - IDLE_LANE_RETENTION;
    let places = arrivals.filter_map(|arrival| arrival.place.as_mut());
    let old: Vec<_> = places
        .filter(|place| !place.is_unsure && place.answered_at < forgotten)
        .collect();
    if old.is_empty() {
        return Ok(());
    }

    let mut single = single_on(pool, conn).await?;
    let last = expired::last_received(&mut single, forgotten).await?;
    for place in old {
        place.is_unsure = last > Some(place.answered_at);
    }
    single.done().await
}
