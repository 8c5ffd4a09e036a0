//! Makes one page of traffic, newest first, from the sums of past hours and from the rows of all other times.

use std::time::Duration;

use hookgate_store::sql::search::hours::{self, Hour};
use hookgate_store::sql::search::lookup::{self, Prefilter};
use hookgate_store::sql::search::scan::{Order, Range};
use sqlx::PgConnection;

use super::api::{Handled, Received, Traffic};
use super::sums::{self, CountScope};
use hookgate_api::cursor;

/// The most deliveries that are counted one by one, between two hours with sums.
const MAX_SCANNED_DELIVERIES: i64 = 10_000;
/// The most stretches, of sums or of rows, on a page.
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
    asked: &TrafficQuery<'_>,
) -> sqlx::Result<Traffic> {
    let (step_seconds, seconds) = (asked.step.as_secs(), asked.step.as_secs_f64());
    let prefilter = Prefilter::new(conn, lookup::SearchHint::None, None, asked.tenant).await?;
    // The sums know no tenants.
    let grain = sums::grain(step_seconds).filter(|_| asked.tenant.is_none());
    let mut hours = if grain.is_some() {
        hours::summed(conn, asked.range).await?
    } else {
        Vec::new()
    };
    let mut traffic = Traffic {
        step_seconds,
        sources: Vec::new(),
        handlers: Vec::new(),
        next: None,
    };
    let mut rest = asked.range;
    let mut room = (MAX_INTERVALS * step_seconds / 3600).max(1) as usize;
    for _ in 0..MAX_SEGMENTS {
        let run = take_run(&mut hours, rest, room);
        let (counted, is_cut) = match (run.last(), run.first(), grain) {
            (Some(oldest), Some(newest), Some(grain)) => {
                room -= run.len();
                rest.last = oldest.range().after;
                (
                    CountScope::Hours {
                        first: oldest.first,
                        last: newest.first,
                        grain,
                    },
                    room == 0,
                )
            }
            _ => {
                let gap = Range {
                    after: hours.last().map_or(rest.after, |hour| hour.range().last),
                    ..rest
                };
                let mut window = lookup::window(
                    conn,
                    &prefilter,
                    (gap, Order::NewestFirst),
                    MAX_SCANNED_DELIVERIES,
                )
                .await?;
                if let lookup::SearchHint::Term { text, .. } = &prefilter.hint {
                    window.keep_tenants(conn, text).await?;
                }
                rest.last = window.range.after;
                let is_cut = window.end.is_some();
                (CountScope::Rows(window), is_cut)
            }
        };
        if asked.handler.is_none() {
            traffic
                .sources
                .extend(sums::received(conn, &counted, seconds).await?);
        }
        traffic
            .handlers
            .extend(sums::handled(conn, &counted, seconds, asked.handler).await?);
        if is_cut || rest.is_empty() {
            break;
        }
    }
    if !rest.is_empty() {
        let below = Range {
            after: rest.last,
            ..rest
        }
        .far_end(Order::NewestFirst);
        traffic.next = Some(cursor::encode_delivery(below));
    }
    merge(&mut traffic);
    Ok(traffic)
}

/// Removes up to `most` consecutive hours with which `rest` ends, and returns them, newest first.
fn take_run(hours: &mut Vec<Hour>, mut rest: Range, most: usize) -> Vec<Hour> {
    let mut run = Vec::new();
    while let Some(hour) = hours.pop_if(|hour| run.len() < most && hour.range().last == rest.last) {
        rest.last = hour.range().after;
        run.push(hour);
    }
    run
}

/// Adds up the rows of an interval that spans several stretches.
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
