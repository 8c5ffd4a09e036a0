//! Turns a broker's errors into failures that say what to do. <https://kafka.apache.org/protocol#protocol_error_codes>

use hookgate_config::Permanent;
use hookgate_net::Failure;

use super::protocol::{Verdict, code};

/// Whether another broker, or the same one a moment later, is likely to take the record. A topic that is being created
/// is unknown for a moment, too.
pub(super) fn is_passing(error: i16) -> bool {
    use code::{KAFKA_STORAGE_ERROR, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, UNKNOWN_TOPIC_OR_PARTITION};
    matches!(error, UNKNOWN_TOPIC_OR_PARTITION | LEADER_NOT_AVAILABLE | NOT_LEADER_OR_FOLLOWER | KAFKA_STORAGE_ERROR)
}

pub(super) fn is_too_large(error: i16) -> bool {
    matches!(error, code::MESSAGE_TOO_LARGE | code::RECORD_LIST_TOO_LARGE)
}

/// Whether one record of a batch can have caused the error. Older brokers call an invalid record corrupt.
pub(super) fn is_of_a_record(error: i16) -> bool {
    is_too_large(error) || matches!(error, code::INVALID_RECORD | code::CORRUPT_MESSAGE)
}

pub(super) fn failure(topic: &str, verdict: &Verdict, permanent: &Permanent) -> Failure {
    let (status, why) = match verdict.error {
        code::UNKNOWN_TOPIC_OR_PARTITION => (404, "it does not exist: create it, or change `topic`"),
        code::TOPIC_AUTHORIZATION_FAILED => (403, "this login may not write to it: allow the operation Write on it"),
        code::INVALID_TOPIC => (400, "it is internal, or its name is too like another's: change `topic`"),
        code::INVALID_RECORD | code::CORRUPT_MESSAGE => {
            (422, "the record is not valid for it: a compacted topic needs a key, and a schema must be met")
        }
        code::INVALID_TIMESTAMP => (503, "the record's time is too far from the broker's: check both clocks"),
        code::LEADER_NOT_AVAILABLE | code::NOT_LEADER_OR_FOLLOWER => {
            (503, "the partition has no leader, or is changing it: check that its brokers are up")
        }
        code::NOT_ENOUGH_REPLICAS | code::NOT_ENOUGH_REPLICAS_AFTER_APPEND => {
            (503, "fewer replicas are in sync than its `min.insync.replicas`: check that its brokers are up")
        }
        code::REQUEST_TIMED_OUT => (504, "its replicas did not confirm in time: check that its brokers are up"),
        code::KAFKA_STORAGE_ERROR => (503, "the broker's disk has failed: see its log"),
        _ => (500, "see the broker's log"),
    };
    let words: String = verdict.message.chars().filter(|c| !c.is_control()).take(300).collect();
    let words = if words.is_empty() { words } else { format!(": {words}") };
    let why = format!("the topic `{topic}` did not confirm the event: {why} (Kafka's error {}{words})", verdict.error);
    let mut failure = Failure::refused(status, why, permanent);
    if let Failure::Refused(refusal) = &mut failure {
        let is_after_append = verdict.is_appended || verdict.error == code::NOT_ENOUGH_REPLICAS_AFTER_APPEND;
        refusal.proves_no_effect = !is_after_append && !matches!(status, 500 | 504);
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retry_safety::is_unclear;

    #[test]
    fn a_record_that_the_leader_may_have_written_is_not_called_unsent() {
        let of = |error, is_appended| {
            is_unclear(&failure("t", &Verdict { error, is_appended, message: String::new() }, &Permanent::default()))
        };
        assert!(!of(code::NOT_ENOUGH_REPLICAS, false) && !of(code::NOT_LEADER_OR_FOLLOWER, false));
        assert!(of(code::NOT_ENOUGH_REPLICAS_AFTER_APPEND, false) && of(code::NOT_LEADER_OR_FOLLOWER, true));
        assert!(of(code::REQUEST_TIMED_OUT, false) && of(-1, false));
    }
}
