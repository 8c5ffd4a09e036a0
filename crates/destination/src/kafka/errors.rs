//! Turns a broker's errors into failures that say what to do. <https://kafka.apache.org/protocol#protocol_error_codes>

use hookgate_config::Permanent;
use hookgate_net::Failure;

use super::protocol::{Code, PartitionResponse};

/// Whether another broker, or the same one a moment later, is likely to take the record. A topic that is being created
/// is unknown for a moment, too.
pub(super) fn is_retriable(error: Code) -> bool {
    use Code::{
        CoordinatorLoadInProgress, KafkaStorageError, LeaderNotAvailable, NotLeaderOrFollower,
        UnknownTopicOrPartition,
    };
    matches!(
        error,
        UnknownTopicOrPartition
            | LeaderNotAvailable
            | NotLeaderOrFollower
            | KafkaStorageError
            | CoordinatorLoadInProgress
    ) || is_producer_error(error)
        || rejects_idempotence(error)
}

/// Whether the broker has lost track of the producer id, so that only a new one helps.
pub(super) fn is_producer_error(error: Code) -> bool {
    use Code::{
        InvalidProducerEpoch, InvalidProducerIdMapping, OutOfOrderSequenceNumber, ProducerFenced,
        UnknownProducerId,
    };
    matches!(
        error,
        OutOfOrderSequenceNumber
            | UnknownProducerId
            | InvalidProducerEpoch
            | InvalidProducerIdMapping
            | ProducerFenced
    )
}

/// Whether the login or the topic's format may allow the same records without a producer id.
pub(super) fn rejects_idempotence(error: Code) -> bool {
    matches!(
        error,
        Code::ClusterAuthorizationFailed | Code::UnsupportedForMessageFormat
    )
}

pub(super) fn is_too_large(error: Code) -> bool {
    matches!(error, Code::MessageTooLarge | Code::RecordListTooLarge)
}

/// Whether one record of a batch can have caused the error. Older brokers call an invalid record corrupt.
pub(super) fn is_record_error(error: Code) -> bool {
    matches!(error, Code::InvalidRecord | Code::CorruptMessage)
}

/// Whether the partition may have the batch in spite of an error.
pub(super) fn may_be_stored(verdict: &PartitionResponse) -> bool {
    verdict.error.is_some_and(|error| {
        verdict.is_appended
            || error == Code::NotEnoughReplicasAfterAppend
            || matches!(meaning(error).0, 500 | 504)
    })
}

/// The nearest status of HTTP, and what to do.
fn meaning(error: Code) -> (u16, &'static str) {
    match error {
        Code::UnknownTopicOrPartition => (404, "it does not exist: create it, or change `topic`"),
        Code::TopicAuthorizationFailed => (
            403,
            "this login may not write to it: allow the operation Write on it",
        ),
        Code::InvalidTopicException => (
            400,
            "it is internal, or its name is too like another's: change `topic`",
        ),
        Code::InvalidRecord | Code::CorruptMessage => (
            422,
            "the record is not valid for it: a compacted topic needs a key, and a schema must be met",
        ),
        Code::InvalidTimestamp => (
            503,
            "the record's time is too far from the broker's: check both clocks",
        ),
        Code::LeaderNotAvailable | Code::NotLeaderOrFollower => (
            503,
            "the partition has no leader, or is changing it: check that its brokers are up",
        ),
        Code::NotEnoughReplicas | Code::NotEnoughReplicasAfterAppend => (
            503,
            "fewer replicas are in sync than its `min.insync.replicas`: check that its brokers are up",
        ),
        Code::RequestTimedOut => (
            504,
            "its replicas did not confirm in time: check that its brokers are up",
        ),
        Code::KafkaStorageError => (503, "the broker's disk has failed: see its log"),
        Code::UnsupportedCompressionType | Code::UnsupportedForMessageFormat => (
            503,
            "the broker does not take this format: change `compression`",
        ),
        Code::CoordinatorLoadInProgress => (
            503,
            "the broker gives no producer id yet: check that the controllers are up",
        ),
        _ if is_retriable(error) => (
            503,
            "each new producer id was outdated at once: check whether connections to the broker keep breaking",
        ),
        _ => (500, "see the broker's log"),
    }
}

pub(super) fn failure(topic: &str, verdict: &PartitionResponse, permanent: &Permanent) -> Failure {
    let error = verdict.error.unwrap_or(Code::UnknownServerError);
    let (status, why) = meaning(error);
    let words: String = verdict
        .message
        .chars()
        .filter(|c| !c.is_control())
        .take(300)
        .collect();
    let words = if words.is_empty() {
        words
    } else {
        format!(": {words}")
    };

    let why = format!(
        "the topic `{topic}` did not confirm the event: {why} (Kafka's error {}{words})",
        error.code()
    );
    let mut failure = Failure::refused(status, why, permanent);
    if let Failure::Refused(refusal) = &mut failure {
        refusal.proves_no_effect = !may_be_stored(verdict);
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::retry_safety::is_unclear;

    #[test]
    fn record_that_the_leader_may_have_written_has_an_uncertain_outcome() {
        let of = |error, is_appended| {
            is_unclear(&failure(
                "t",
                &PartitionResponse {
                    error: Some(error),
                    is_appended,
                    message: String::new(),
                },
                &Permanent::default(),
            ))
        };
        assert!(!of(Code::NotEnoughReplicas, false) && !of(Code::NotLeaderOrFollower, false));
        assert!(
            of(Code::NotEnoughReplicasAfterAppend, false) && of(Code::NotLeaderOrFollower, true)
        );
        assert!(of(Code::RequestTimedOut, false) && of(Code::UnknownServerError, false));
    }
}
