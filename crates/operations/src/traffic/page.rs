//! Counts deliveries and attempts per time interval, for one page of `/traffic`, newest first.
//!
//! Counting rows is slow, so maintenance stores sums for past hours. The requested period is split into *segments*:
//! consecutive hours that have sums, and the gaps between them, which are counted from rows.

use std::time::Duration;

use hookgate_api::cursor;
use hookgate_store::sql::search::hours::{self, Hour};
use hookgate_store::sql::search::lookup::{self, Prefilter};
use hookgate_store::sql::search::scan::{Order, Range};
use sqlx::PgConnection;
use uuid::Uuid;

use super::api::{Handled, Received, Traffic};
use super::sums::{self, CountScope};

/// The most deliveries that are counted one by one, between two hours with sums.
const MAX_SCANNED_DELIVERIES: i64 = 10_000;
/// The most segments, of sums or of rows, on a page.
const MAX_SEGMENTS: usize = 7;
/// About the most intervals that a page takes from sums.
const MAX_INTERVALS: u64 = 1_500;

/// What a request asks for.
#[derive(Debug)]
pub(super) struct TrafficQuery<'a> {
    pub(super) range: Range,
    pub(super) step: Duration,
    pub(super) tenant: Option<&'a str>,
    pub(super) handler: Option<&'a str>,
}

pub(super) async fn count(
    conn: &mut PgConnection,
    query: &TrafficQuery<'_>,
) -> sqlx::Result<Traffic> {
    let step_seconds = query.step.as_secs();
    let prefilter = Prefilter::new(conn, lookup::SearchHint::None, None, query.tenant).await?;

    // The stored sums are not split by tenant, so a tenant's traffic is always counted from rows.
    let grain = sums::grain(step_seconds).filter(|_| query.tenant.is_none());
    let mut summed_hours = if grain.is_some() {
        hours::summed(conn, query.range).await?
    } else {
        Vec::new()
    };

    let mut traffic = Traffic {
        step_seconds,
        sources: Vec::new(),
        handlers: Vec::new(),
        next: None,
    };
    let mut remaining = query.range;

    // Convert the limit from intervals to hours. For example, 1,500 intervals of one minute are 25 hours.
    let mut hours_left = (MAX_INTERVALS * step_seconds / 3600).max(1) as usize;

    for _ in 0..MAX_SEGMENTS {
        let run = take_run(&mut summed_hours, remaining, hours_left);
        hours_left -= run.len();

        let segment = match (run.last(), run.first(), grain) {
            (Some(oldest), Some(newest), Some(grain)) => Segment {
                scope: CountScope::Hours {
                    first: oldest.first,
                    last: newest.first,
                    grain,
                },
                starts_after: oldest.range().after,
                fills_page: hours_left == 0,
            },
            _ => row_segment(conn, &prefilter, remaining, summed_hours.last()).await?,
        };
        add_counts(conn, query, &segment.scope, &mut traffic).await?;

        remaining.last = segment.starts_after;
        if segment.fills_page || remaining.is_empty() {
            break;
        }
    }

    if !remaining.is_empty() {
        let boundary = Range {
            after: remaining.last,
            ..remaining
        };
        traffic.next = Some(cursor::encode_delivery(
            boundary.far_end(Order::NewestFirst),
        ));
    }

    merge(&mut traffic);
    Ok(traffic)
}

/// A part of the requested period that is counted in one way: from stored sums, or from rows.
struct Segment {
    scope: CountScope,
    /// The delivery id at the segment's older end, which it excludes.
    starts_after: Uuid,
    /// Whether a limit was reached, so that the page ends here.
    fills_page: bool,
}

/// Selects the newest deliveries of `remaining`, back to the next hour that has sums.
async fn row_segment(
    conn: &mut PgConnection,
    prefilter: &Prefilter,
    remaining: Range,
    next_summed: Option<&Hour>,
) -> sqlx::Result<Segment> {
    let gap = Range {
        after: next_summed.map_or(remaining.after, |hour| hour.range().last),
        ..remaining
    };

    let mut window = lookup::window(
        conn,
        prefilter,
        (gap, Order::NewestFirst),
        MAX_SCANNED_DELIVERIES,
    )
    .await?;
    if let lookup::SearchHint::Term { text, .. } = &prefilter.hint {
        window.keep_tenants(conn, text).await?;
    }

    Ok(Segment {
        starts_after: window.range.after,
        fills_page: window.end.is_some(),
        scope: CountScope::Rows(window),
    })
}

async fn add_counts(
    conn: &mut PgConnection,
    query: &TrafficQuery<'_>,
    scope: &CountScope,
    traffic: &mut Traffic,
) -> sqlx::Result<()> {
    let step = query.step.as_secs_f64();
    if query.handler.is_none() {
        let received = sums::received(conn, scope, step).await?;
        traffic.sources.extend(received);
    }

    let handled = sums::handled(conn, scope, step, query.handler).await?;
    traffic.handlers.extend(handled);
    Ok(())
}

/// Removes up to `limit` consecutive hours with which `rest` ends, and returns them, newest first.
fn take_run(hours: &mut Vec<Hour>, mut rest: Range, limit: usize) -> Vec<Hour> {
    let mut run = Vec::new();
    while let Some(hour) = hours.pop_if(|hour| run.len() < limit && hour.range().last == rest.last)
    {
        rest.last = hour.range().after;
        run.push(hour);
    }
    run
}

/// Adds up the rows of an interval that spans several segments.
fn merge(
    Traffic {
        sources, handlers, ..
    }: &mut Traffic,
) {
    sources.sort_by(|a, b| (a.at, &a.source).cmp(&(b.at, &b.source)));
    sources.dedup_by(|row: &mut Received, sum| {
        let is_same = (row.at, &row.source) == (sum.at, &sum.source);
        if is_same {
            sum.deliveries += row.deliveries;
            sum.copies += row.copies;
            sum.newest = sum.newest.max(row.newest);
        }
        is_same
    });

    handlers.sort_by(|a, b| (a.at, &a.handler).cmp(&(b.at, &b.handler)));
    handlers.dedup_by(|row: &mut Handled, sum| {
        let is_same = (row.at, &row.handler) == (sum.at, &sum.handler);
        if is_same {
            // `delay_seconds` is an average, so weight each row by its number of measurements.
            let total = |one: &Handled| one.delay_seconds.unwrap_or_default() * one.delayed as f64;
            let delay = total(sum) + total(row);
            sum.done += row.done;
            sum.failed += row.failed;
            sum.delayed += row.delayed;
            sum.delay_seconds = (sum.delayed > 0).then(|| delay / sum.delayed as f64);
            sum.longest_delay_seconds = sum
                .longest_delay_seconds
                .into_iter()
                .chain(row.longest_delay_seconds)
                .reduce(f64::max);
        }
        is_same
    });
}
