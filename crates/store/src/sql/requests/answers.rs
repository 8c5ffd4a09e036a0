//! Queries for the table `answers`, which stores the responses that handlers gave to senders. A response is kept as
//! long as its delivery, so that a duplicate request gets the same response.
//!
//! Few handlers respond, so the table is small and has no daily partitions.

use std::time::Duration;

use bytes::Bytes;
use hookgate_base::answers::{Answer, AnswerKey};
use hookgate_base::headers;
use hookgate_base::sealing::{DataKeys, StoredAnswer};
use http::StatusCode;
use sqlx::{FromRow, PgConnection};
use uuid::Uuid;

use super::data_keys;
use crate::sql::{JobKey, sql};

/// Stores a handler's response to an event, replacing any earlier response. Returns `false` if the delivery was purged.
pub async fn insert(
    conn: &mut PgConnection,
    keys: &DataKeys,
    JobKey {
        delivery,
        event,
        subscription,
        ..
    }: JobKey,
    answer: &Answer,
) -> sqlx::Result<bool> {
    let key = AnswerKey {
        delivery,
        event,
        subscription,
    };
    let StoredAnswer {
        data_key,
        headers,
        body,
    } = keys.seal_answer(
        key,
        headers::encode_map(&answer.headers),
        answer.body.to_vec(),
    )?;
    let query = "\
         insert into hookgate.answers (retention, delivery, event, subscription, status, headers, body, data_key)
         select d.retention, $1, $2, $3, $4, $5, $6, $7 from hookgate.deliveries d where d.id = $1
             on conflict (delivery, event, subscription) do update
            set status = excluded.status, headers = excluded.headers, body = excluded.body,
                data_key = excluded.data_key, answered_at = excluded.answered_at";
    let status = answer.status.as_u16() as i16;
    Ok(sql!(
        query,
        delivery,
        event,
        subscription,
        status,
        headers,
        body,
        data_key
    )
    .affected(conn)
    .await?
        == 1)
}

/// A row returned by `decided`. The caller can stop waiting for this response: either the response is stored, or it
/// will not arrive in time.
#[derive(Debug, FromRow)]
pub struct Decided {
    delivery: Uuid,
    event: i32,
    subscription: i32,
    status: Option<i16>,
    headers: Option<Vec<u8>>,
    body: Option<Vec<u8>>,
    data_key: Option<i32>,
}

/// Looks up handlers' responses for the HTTP requests that are still waiting for them. `wanted` gives the remaining
/// timeout for each response. A key is returned with `Some` if its response is stored, or with `None` if no job could
/// produce the response in time. A key is left out if its response may still arrive.
///
/// A single statement reads `jobs` and `answers` by primary key. Both reads share a snapshot, so a job never appears
/// finished before its response is visible.
pub async fn decided(
    conn: &mut PgConnection,
    keys: &DataKeys,
    wanted: &[(AnswerKey, Duration)],
) -> sqlx::Result<Vec<(AnswerKey, Option<Answer>)>> {
    let query = "\
         select w.delivery, w.event, w.subscription, a.status, a.headers, a.body, a.data_key
           from unnest($1::uuid[], $2::int[], $3::int[], $4::float8[]) as w(delivery, event, subscription, left_ms)
           left join hookgate.answers a
                  on (a.delivery, a.event, a.subscription) = (w.delivery, w.event, w.subscription)
          where a.delivery is not null
             or not exists (
                select from hookgate.jobs j
                 where (j.delivery, j.event, j.subscription) = (w.delivery, w.event, w.subscription)
                   and j.state <> 'held'
                   and greatest(j.due, j.snoozed_until) <= clock_timestamp() + w.left_ms * interval '1 millisecond')";
    let decided: Vec<Decided> = sql!(query)
        .bind_column(wanted, |(key, _)| key.delivery)
        .bind_column(wanted, |(key, _)| key.event)
        .bind_column(wanted, |(key, _)| key.subscription)
        .bind_column(wanted, |(_, left)| left.as_millis() as f64)
        .all(conn)
        .await?;
    let mut answers = Vec::with_capacity(decided.len());
    for decided in decided {
        answers.push(decided.into_answer(&mut *conn, keys).await?);
    }
    Ok(answers)
}

impl Decided {
    pub async fn into_answer(
        self,
        conn: &mut PgConnection,
        keys: &DataKeys,
    ) -> sqlx::Result<(AnswerKey, Option<Answer>)> {
        let key = AnswerKey {
            delivery: self.delivery,
            event: self.event,
            subscription: self.subscription,
        };
        let (mut headers, mut body) = (
            self.headers.unwrap_or_default(),
            self.body.unwrap_or_default(),
        );
        if let Some(data_key) = self.data_key {
            (headers, body) = data_keys::cipher(conn, keys, data_key)
                .await?
                .open_answer(key, &headers, &body)?;
        }
        let status = self
            .status
            .and_then(|status| StatusCode::from_u16(status.unsigned_abs()).ok());
        let answer = status.map(|status| Answer {
            status,
            headers: headers::decode_map(&headers),
            body: Bytes::from(body),
        });
        Ok((key, answer))
    }
}
