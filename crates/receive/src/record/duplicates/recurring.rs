//! Tells a retry from an object's return to an earlier state, such as a ticket that goes open, pending, open. This
//! applies where a source's own `delivery_id` may name an object, and conflicts run. This module does no I/O.
//!
//! Only the id's latest body counts as a retry. An earlier body is a new event. It may also be a late retry, but nothing
//! in the request tells the two apart, and in doubt an event runs.

use hookgate_store::sql::requests::receipts::ReceiptBody;

/// Finds out which bodies of a request have returned, and gives each its [`ReceiptBody::turn`].
///
/// `history` is what came under one id before, oldest first. `fingerprints` is what the request has under that id. A
/// batch may have several, and those that repeat the end of the history are retries.
pub(super) fn bodies(mut history: Vec<ReceiptBody>, fingerprints: &[[u8; 16]]) -> Vec<ReceiptBody> {
    // Consecutive identical bodies count as one.
    let runs: Vec<_> = fingerprints.chunk_by(PartialEq::eq).collect();
    let is_retry = |count: &usize| {
        let end = &history[history.len() - count..];
        end.iter()
            .zip(&runs)
            .all(|(body, run)| body.fingerprint == run[0])
    };

    // Find the longest overlap between the end of the history and the start of the request. With the history A, B and
    // the request B, A, the B is a retry and the A is a return to an earlier state.
    let retries = (1..=runs.len().min(history.len()))
        .rev()
        .find(is_retry)
        .unwrap_or(0);
    let first = history.len() - retries;
    for run in &runs[retries..] {
        let has_returned = history.iter().any(|body| body.fingerprint == run[0]);
        let turn = history
            .last()
            .filter(|_| has_returned)
            .map(ReceiptBody::next_turn);
        history.push(ReceiptBody {
            fingerprint: run[0],
            turn,
        });
    }

    // Expand the runs again, so that the result has one body for each fingerprint.
    history[first..]
        .iter()
        .zip(runs)
        .flat_map(|(body, run)| std::iter::repeat_n(*body, run.len()))
        .collect()
}
