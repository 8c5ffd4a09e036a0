//! Counts the lost, doubled and reordered events of the `failover` benchmark, by comparing the senders' responses with
//! the stored rows. These are pure functions, which read no clock and no database.

use std::collections::HashMap;
use std::ops::AddAssign;
use std::time::Duration;

/// For this long, all requests must have gone directly to Postgres before direct writes count as resumed.
const STEADY: Duration = Duration::from_secs(2);

/// One request. Its place in the list of all requests is its event's id. Times count from the start of the traffic.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sent {
    pub(super) key: usize,
    pub(super) began: Duration,
    /// `None` while the request is open.
    pub(super) reply: Option<Reply>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Reply {
    pub(super) answer: Response,
    /// The number of the gateway that was asked last.
    pub(super) gateway: usize,
    /// Whether a killed gateway cut the request off, so that it was repeated on the other.
    pub(super) is_retried: bool,
    pub(super) took: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Response {
    /// Acknowledged from Postgres.
    Direct,
    /// Acknowledged from the intake log.
    Spooled,
    /// Any status but 2xx, or no answer.
    Refused,
}

impl Sent {
    pub(super) fn answer(&self) -> Option<Response> {
        self.reply.map(|reply| reply.answer)
    }

    pub(super) fn is_acknowledged(&self) -> bool {
        matches!(self.answer(), Some(Response::Direct | Response::Spooled))
    }
}

/// What the database holds.
#[derive(Debug, Default)]
pub(super) struct Stored {
    /// The event of each receipt.
    pub(super) receipts: Vec<usize>,
    /// The event of each row that the handler wrote, in the order of writing.
    pub(super) runs: Vec<usize>,
}

/// What became of some requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) sent: usize,
    pub(super) spooled: usize,
    pub(super) retried: usize,
    pub(super) refused: usize,
    /// Acknowledged events of which the database has no trace.
    pub(super) lost: usize,
    /// Acknowledged events that ran after a later event of their key.
    pub(super) overtaken: usize,
    /// Events in the database that lack exactly one receipt and one row.
    pub(super) not_once: usize,
    /// The slowest acknowledgement.
    pub(super) slowest: Duration,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, more: Self) {
        self.sent += more.sent;
        self.spooled += more.spooled;
        self.retried += more.retried;
        self.refused += more.refused;
        self.lost += more.lost;
        self.overtaken += more.overtaken;
        self.not_once += more.not_once;
        self.slowest = self.slowest.max(more.slowest);
    }
}

/// The counts for each phase. `starts` has the time at which each began, and a request belongs to the phase of its own
/// beginning.
pub(super) fn by_phase(sent: &[Sent], stored: &Stored, starts: &[Duration]) -> Vec<Counts> {
    let (receipts, runs) = (frequencies(&stored.receipts), frequencies(&stored.runs));
    let overtaken = frequencies(&overtaken(sent, &stored.runs));
    let mut phases = vec![Counts::default(); starts.len()];
    for (event, request) in sent.iter().enumerate() {
        let found = [&receipts, &runs].map(|rows| rows.get(&event).copied().unwrap_or_default());
        let acknowledgement = request.reply.filter(|_| request.is_acknowledged());
        let phase = starts
            .partition_point(|start| *start <= request.began)
            .saturating_sub(1);
        phases[phase] += Counts {
            sent: 1,
            spooled: usize::from(request.answer() == Some(Response::Spooled)),
            retried: usize::from(request.reply.is_some_and(|reply| reply.is_retried)),
            refused: usize::from(acknowledgement.is_none()),
            lost: usize::from(acknowledgement.is_some() && found == [0, 0]),
            overtaken: usize::from(overtaken.contains_key(&event)),
            // A refused request may have been stored all the same.
            not_once: usize::from(found != [0, 0] && found != [1, 1]),
            slowest: acknowledgement.map_or(Duration::ZERO, |reply| reply.took),
        };
    }
    phases
}

fn frequencies(events: &[usize]) -> HashMap<usize, usize> {
    let mut frequencies = HashMap::new();
    for event in events {
        *frequencies.entry(*event).or_default() += 1;
    }
    frequencies
}

/// A key's next event was sent only after the answer to its last, so its acknowledged events must run by rising id.
fn overtaken(sent: &[Sent], runs: &[usize]) -> Vec<usize> {
    let mut newest = HashMap::new();
    let mut overtaken = Vec::new();
    for (event, request) in runs
        .iter()
        .filter_map(|event| Some((*event, sent.get(*event)?)))
    {
        let newest = newest.entry(request.key).or_insert(event);
        if event < *newest && request.is_acknowledged() {
            overtaken.push(event);
        }
        *newest = event.max(*newest);
    }
    overtaken
}

/// The first time from `since` on after which both gateways wrote all requests directly, for [`STEADY`].
pub(super) fn direct_from(sent: &[Sent], since: Duration) -> Option<Duration> {
    let later = &sent[sent.partition_point(|request| request.began < since)..];
    later
        .split(|request| request.answer() != Some(Response::Direct))
        .find_map(|run| {
            let (first, last) = (run.first()?, run.last()?);
            let gateway = |request: &Sent| request.reply.map(|reply| reply.gateway);
            let has_both = run.iter().any(|request| gateway(request) != gateway(first));
            (has_both && last.began - first.began >= STEADY).then_some(first.began)
        })
}

#[cfg(test)]
mod tests {
    use super::Response::{Direct, Refused, Spooled};
    use super::*;

    /// One request a second, with these keys and answers.
    fn sent(requests: &[(usize, Response)]) -> Vec<Sent> {
        let one = |(number, &(key, answer)): (usize, &(usize, Response))| {
            let time = Duration::from_secs(number as u64);
            let reply = Reply {
                answer,
                gateway: number % 2,
                is_retried: false,
                took: time,
            };
            Sent {
                key,
                began: time,
                reply: Some(reply),
            }
        };
        requests.iter().enumerate().map(one).collect()
    }

    fn faults(sent: &[Sent], receipts: &[usize], runs: &[usize]) -> [usize; 4] {
        let stored = Stored {
            receipts: receipts.to_vec(),
            runs: runs.to_vec(),
        };
        let counts = by_phase(sent, &stored, &[Duration::ZERO])[0];
        [
            counts.refused,
            counts.lost,
            counts.overtaken,
            counts.not_once,
        ]
    }

    #[test]
    fn rejected_lost_reordered_and_duplicate_events_are_counted_separately() {
        let sent = sent(&[(0, Direct), (0, Spooled), (1, Direct)]);
        assert_eq!(faults(&sent, &[0, 1, 2], &[2, 0, 1]), [0, 0, 0, 0]);
        assert_eq!(faults(&sent, &[0, 2], &[0, 2]), [0, 1, 0, 0]);
        assert_eq!(faults(&sent, &[0, 1, 2], &[1, 0, 2]), [0, 0, 1, 0]);
        assert_eq!(faults(&sent, &[0, 1, 2], &[0, 1, 2, 2]), [0, 0, 0, 1]);
        assert_eq!(faults(&sent, &[0, 0, 1, 2], &[0, 1, 2]), [0, 0, 0, 1]);
        assert_eq!(faults(&sent, &[0, 1, 2], &[0, 1]), [0, 0, 0, 1]);
    }

    #[test]
    fn rejected_event_may_be_missing_or_late_but_not_duplicated() {
        let sent = sent(&[(0, Refused), (0, Direct)]);
        assert_eq!(faults(&sent, &[1], &[1]), [1, 0, 0, 0]);
        assert_eq!(faults(&sent, &[0, 1], &[1, 0]), [1, 0, 0, 0]);
        assert_eq!(faults(&sent, &[0, 1], &[0, 0, 1]), [1, 0, 0, 1]);
    }

    #[test]
    fn a_request_belongs_to_the_phase_in_which_it_began() {
        let sent = sent(&[(0, Direct), (0, Direct), (0, Spooled), (0, Refused)]);
        let phases = by_phase(&sent, &Stored::default(), &[0, 2].map(Duration::from_secs));
        let seen: Vec<_> = phases
            .iter()
            .map(|phase| (phase.sent, phase.spooled, phase.slowest.as_secs()))
            .collect();
        assert_eq!(seen, [(2, 0, 1), (2, 1, 2)]);
    }

    #[test]
    fn direct_writes_count_as_resumed_only_after_several_in_a_row() {
        let answers = [
            Direct, Direct, Direct, Spooled, Direct, Spooled, Direct, Direct, Direct,
        ];
        let sent = sent(&answers.map(|answer| (0, answer)));
        assert_eq!(
            direct_from(&sent, Duration::from_secs(1)),
            Some(Duration::from_secs(6))
        );
        assert_eq!(direct_from(&sent[..8], Duration::from_secs(1)), None);
    }
}
