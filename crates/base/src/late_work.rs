//! Decides whether a stored event may run late for a handler. Every path that would run one without an operator asks
//! [`decide`].

use std::time::Duration;

/// Someone may have done an older event's work by hand. The time covers a weekend.
pub const MAX_AGE: Duration = Duration::from_secs(3 * 86_400);

/// An older interaction can't be answered. Discord allows 15 minutes, and Slack 30.
/// <https://discord.com/developers/docs/interactions/receiving-and-responding#followup-messages>
pub const MAX_INTERACTION_AGE: Duration = Duration::from_secs(15 * 60);

/// Why an event did not run when it arrived, and could run now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// Its job has been waiting, for example through an outage.
    Backlog,
    /// Its job was queued for a forward that this one has replaced.
    Replacement,
    /// It was rejected, and the source's secret has been corrected.
    CorrectedSecret,
    /// Its source had no handler.
    FirstHandler,
    /// A deploy was aborted, or was rolled back and is now repeated.
    Rollback,
    /// The handler's filter excluded it, and has been changed back.
    RestoredFilter,
    /// No handler took it, and an entry of `events` that never matched has been corrected.
    CorrectedFilter,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    Webhook,
    /// A slash command, click or form submission, whose user waits for a reaction.
    Interaction,
    /// A request to an `api` source.
    Command,
    /// A test event from `hookgate send` or the dashboard.
    Sample,
}

/// What is known about a stored event and one handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LateEvent {
    pub cause: Cause,
    pub kind: EventKind,
    /// How long ago it was received.
    pub age: Duration,
    /// The handler's destination gets it anyway: from another forward, or as the sender's retry.
    pub is_duplicate: bool,
    /// The handler's destination may have seen it, or a part of its request, under another idempotency key.
    pub was_attempted: bool,
    /// It went to a handler with another destination, which may have stood in for this one.
    pub went_elsewhere: bool,
    /// It has the id of an earlier event, but a different body.
    pub is_conflict: bool,
    /// The secret that verified it is no longer one of the source's.
    pub has_removed_secret: bool,
    /// The handler has processed a later event of the same record.
    pub is_overtaken: bool,
}

impl LateEvent {
    /// A webhook about which nothing else is known.
    pub fn new(cause: Cause, age: Duration) -> Self {
        Self {
            cause,
            kind: EventKind::Webhook,
            age,
            is_duplicate: false,
            was_attempted: false,
            went_elsewhere: false,
            is_conflict: false,
            has_removed_secret: false,
            is_overtaken: false,
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    Run,
    /// Nobody wants the event, so it is not reported either.
    Skip(Reason),
    /// An operator decides.
    Ask(Reason),
}

crate::states! {
    /// Why an event does not run by itself.
    enum Reason {
        Duplicate = "duplicate",
        Sample = "sample",
        Attempted = "attempted",
        Command = "command",
        Interaction = "interaction",
        Conflict = "conflict",
        OtherHandler = "other_handler",
        RemovedSecret = "removed_secret",
        Overtaken = "overtaken",
        Excluded = "excluded",
        Unrouted = "unrouted",
        TooOld = "too_old",
    }
}

impl Reason {
    /// Whether running the event could repeat an effect, or have one that nobody asked for.
    pub fn needs_confirmation(&self) -> bool {
        !matches!(
            self,
            Self::Overtaken | Self::Excluded | Self::Unrouted | Self::TooOld
        )
    }

    /// The reason as a clause, for an operator.
    pub fn explanation(&self) -> &str {
        match self {
            Self::Duplicate => "the destination gets it anyway",
            Self::Sample => "it is a test event",
            Self::Attempted => {
                "the destination may have seen it, or part of its request, under another key"
            }
            Self::Command => "it is a command, and its caller may have given up or sent it again",
            Self::Interaction => "its user saw no reaction, and may have tried again",
            Self::Conflict => "it has the id of an earlier event, but a different body",
            Self::OtherHandler => "another handler got it, and may have done the same work",
            Self::RemovedSecret => "only a removed secret verified it, such as a sandbox's",
            Self::Overtaken => {
                "a later event of its record has run, so it could overwrite a newer state"
            }
            Self::Excluded => "the handler's filter excluded it, perhaps on purpose",
            Self::Unrouted => "no handler subscribed to its type when it arrived",
            Self::TooOld => "it is over three days old, so its work may have been done by hand",
            Self::Unknown(text) => text,
        }
    }
}

/// The first rule that applies decides, so the reason is the most serious one.
pub fn decide(event: &LateEvent) -> Decision {
    use {Cause as C, EventKind as Kind};

    // The sender of a queued event was told that it will run.
    let is_queued = matches!(event.cause, C::Backlog | C::Replacement);
    let can_be_answered = event.cause != C::CorrectedSecret && event.age <= MAX_INTERACTION_AGE;

    let reason = match event.kind {
        _ if event.is_duplicate => return Decision::Skip(Reason::Duplicate),
        Kind::Sample if event.cause == C::FirstHandler => return Decision::Skip(Reason::Sample),
        _ if event.was_attempted => Reason::Attempted,
        Kind::Interaction if !can_be_answered => Reason::Interaction,
        _ if is_queued && !event.is_overtaken => return Decision::Run,
        Kind::Command => Reason::Command,
        _ if event.is_conflict => Reason::Conflict,
        _ if event.went_elsewhere => Reason::OtherHandler,
        _ if event.has_removed_secret => Reason::RemovedSecret,
        _ if event.is_overtaken => Reason::Overtaken,
        _ if event.cause == C::RestoredFilter => Reason::Excluded,
        _ if event.cause == C::CorrectedFilter => Reason::Unrouted,
        _ if event.age > MAX_AGE => Reason::TooOld,
        _ => return Decision::Run,
    };
    Decision::Ask(reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CAUSES: [Cause; 7] = [
        Cause::Backlog,
        Cause::Replacement,
        Cause::CorrectedSecret,
        Cause::FirstHandler,
        Cause::Rollback,
        Cause::RestoredFilter,
        Cause::CorrectedFilter,
    ];

    /// Each row has an event that is a minute old unless it says otherwise, and the decision for each of [`CAUSES`].
    #[rustfmt::skip]
    const TABLE: &[(&str, &str)] = &[
        ("webhook",                "run          run          run            run            run            excluded       unrouted"),
        ("webhook days_old",       "run          run          too_old        too_old        too_old        excluded       unrouted"),
        ("webhook overtaken",      "overtaken    overtaken    overtaken      overtaken      overtaken      overtaken      overtaken"),
        ("webhook removed_secret", "run          run          removed_secret removed_secret removed_secret removed_secret removed_secret"),
        ("webhook elsewhere",      "run          run          other_handler  other_handler  other_handler  other_handler  other_handler"),
        ("webhook conflict",       "run          run          conflict       conflict       conflict       conflict       conflict"),
        ("webhook attempted",      "attempted    attempted    attempted      attempted      attempted      attempted      attempted"),
        ("webhook duplicate",      "skip         skip         skip           skip           skip           skip           skip"),
        ("command",                "run          run          command        command        command        command        command"),
        ("command duplicate",      "skip         skip         skip           skip           skip           skip           skip"),
        ("command overtaken",      "command      command      command        command        command        command        command"),
        ("interaction",            "run          run          interaction    run            run            excluded       unrouted"),
        ("interaction hours_old",  "interaction  interaction  interaction    interaction    interaction    interaction    interaction"),
        ("sample",                 "run          run          run            skip           run            excluded       unrouted"),
    ];

    fn event(cause: Cause, description: &str) -> LateEvent {
        let mut event = LateEvent::new(cause, Duration::from_secs(60));
        for word in description.split(' ') {
            match word {
                "webhook" => event.kind = EventKind::Webhook,
                "command" => event.kind = EventKind::Command,
                "interaction" => event.kind = EventKind::Interaction,
                "sample" => event.kind = EventKind::Sample,
                "hours_old" => event.age = Duration::from_secs(2 * 3600),
                "days_old" => event.age = Duration::from_secs(4 * 86_400),
                "duplicate" => event.is_duplicate = true,
                "attempted" => event.was_attempted = true,
                "elsewhere" => event.went_elsewhere = true,
                "conflict" => event.is_conflict = true,
                "removed_secret" => event.has_removed_secret = true,
                "overtaken" => event.is_overtaken = true,
                _ => panic!("unknown word {word}"),
            }
        }
        event
    }

    #[test]
    fn each_event_gets_the_decision_of_the_table() {
        for (description, expected) in TABLE {
            let decided = CAUSES.map(|cause| match decide(&event(cause, description)) {
                Decision::Run => "run".to_owned(),
                Decision::Skip(_) => "skip".to_owned(),
                Decision::Ask(reason) => reason.to_string(),
            });
            let expected: Vec<&str> = expected.split_whitespace().collect();
            assert_eq!(decided.as_slice(), expected, "{description}");
        }
    }
}
