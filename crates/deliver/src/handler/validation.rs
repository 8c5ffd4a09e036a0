//! Validates handler definitions. The builder runs these checks at startup, so that a typo is reported before it causes
//! events to be missed.

use hookgate_base::condition::{Filter, Pattern};
use hookgate_config::{
    Conflict, HandlerPolicy, Name, OUTBOX, Order, PolicyFault, shared_event, sources_of,
};

use super::Handler;

impl Handler {
    /// Runs the checks of `[handler_defaults]`, and words the first finding for a program.
    fn check_policy(&self) -> Result<(), DefinitionError> {
        use DefinitionError as E;
        let handler = self.name.to_string();
        let policy = &self.options;
        if let Err(fault) = policy.validate() {
            return Err(policy_error(handler, fault));
        }

        if self.global_concurrency == Some(0) {
            let option = "global_concurrency";
            return Err(E::Zero { handler, option });
        }
        if self.global_concurrency.is_some() && self.batching.is_some() {
            return Err(E::Place {
                handler,
                option: "`global_concurrency`",
                why: "can't be combined with batches: use `concurrency`".to_owned(),
            });
        }
        if let Some(why) = self.when_changed_fault() {
            return Err(E::Place {
                handler,
                option: "`when_changed`",
                why,
            });
        }
        if self.per_tenant.allow_nothing() {
            return Err(E::Zero {
                handler,
                option: "a limit per tenant",
            });
        }
        if let Some((option, why)) = self.waiting.fault(policy, self.responds) {
            return Err(E::Place {
                handler,
                option,
                why: why.to_owned(),
            });
        }

        match policy.conflicts(HandlerPolicy::defaults()).next() {
            None => Ok(()),
            Some(Conflict::BurstWithoutRate) => Err(E::Burst(handler)),
            Some(Conflict::BaseAboveCap) => Err(E::Backoff(handler)),
            Some(Conflict::NoEffect(option)) => Err(E::NoOrder {
                handler,
                option,
                order: self.order.as_str(),
            }),
        }
    }

    fn when_changed_fault(&self) -> Option<String> {
        if self.when_changed.is_empty() {
            return None;
        }
        if self.order == Order::None || self.responds || self.batching.is_some() {
            return Some("can't be combined with `Order::None`, `respond` or batches".to_owned());
        }

        let mut fields = self.when_changed.iter();
        let error = fields.find_map(|field| hookgate_base::fields::parse(field).err())?;
        Some(format!("cannot be read: {error}"))
    }
}

fn policy_error(handler: String, fault: PolicyFault) -> DefinitionError {
    let option = match fault {
        PolicyFault::ZeroAttempts => "attempts",
        PolicyFault::ZeroTimeout => "timeout",
        PolicyFault::ZeroConcurrency => "concurrency",
        PolicyFault::ZeroRate => "the rate",
        PolicyFault::ZeroBurst => "the burst",
        PolicyFault::ZeroBackoffFactor => "the back-off's factor",
        PolicyFault::ZeroGiveUpAfter => "give_up_after",
        PolicyFault::LongReorderWindow => return DefinitionError::Window(handler),
        PolicyFault::OrderingKey(why) => {
            return DefinitionError::Place {
                handler,
                option: "ordering_key",
                why,
            };
        }
        PolicyFault::Version(why) => {
            return DefinitionError::Place {
                handler,
                option: "version",
                why,
            };
        }
    };
    DefinitionError::Zero { handler, option }
}

#[doc(hidden)]
#[easy_ext::ext(InternalHandlerValidation)]
pub impl Handler {
    /// Validates the handler's name, patterns and options.
    fn check(&self) -> Result<(), DefinitionError> {
        use DefinitionError as E;
        let name = || self.name.to_string();
        if self.name.parse::<Name>().is_err() {
            return Err(E::Name(name()));
        }

        // `from` may contain wildcards. Replace each `*` with a letter, so that the rest can be validated as a name.
        let is_name = |one: &Pattern| {
            one.as_str() == OUTBOX || one.as_str().replace('*', "x").parse::<Name>().is_ok()
        };
        if !sources_of(&self.from).is_ok_and(|from| from.listed().iter().all(is_name)) {
            return Err(E::From {
                handler: name(),
                from: self.from.clone(),
            });
        }
        if self.patterns.is_empty() {
            return Err(E::NoPattern(name()));
        }

        for pattern in &self.patterns {
            pattern.parse::<Pattern>().map_err(|why| E::Pattern {
                handler: name(),
                why,
            })?;
        }
        if !self.when.is_empty() {
            Filter::new("when", &self.when).map_err(|why| E::Condition {
                handler: name(),
                why: why.to_string(),
            })?;
        }

        if self.responds && matches!(self.order, Order::Lane | Order::Latest) {
            return Err(E::RespondsInOrder(name()));
        }
        if self.policy.hold_for.is_some_and(|limit| limit.is_zero()) {
            return Err(E::Zero {
                handler: name(),
                option: "hold_for",
            });
        }
        if let Some(batching) = &self.batching {
            batching.limits.check().map_err(|(option, why)| E::Place {
                handler: name(),
                option,
                why,
            })?;
            if self.responds {
                let why = "can't be combined with batches, because each sender waits for its own answer: use `run`";
                return Err(E::Place {
                    handler: name(),
                    option: "`respond`",
                    why: why.to_owned(),
                });
            }

            if self.policy.attempts == 1 {
                let why = "can't be 1 with batches, because the events of a batch that fails are handled again to find \
                           the bad one: raise it, or use `run`";
                return Err(E::Place {
                    handler: name(),
                    option: "`attempts`",
                    why: why.to_owned(),
                });
            }
        }
        self.check_policy()
    }
}

/// Returns an error if two handlers could both produce the HTTP response to the same event. Call `check` on each
/// handler first.
pub fn refuse_two_answers(handlers: &[Handler]) -> Result<(), DefinitionError> {
    let parsed = |handler: &Handler| {
        let events: Vec<Pattern> = handler
            .patterns
            .iter()
            .filter_map(|pattern| pattern.parse().ok())
            .collect();
        Some((
            handler.name.to_string(),
            sources_of(&handler.from).ok()?,
            events,
        ))
    };

    let responders: Vec<_> = handlers
        .iter()
        .filter(|handler| handler.responds)
        .filter_map(parsed)
        .collect();
    for (index, (name, from, events)) in responders.iter().enumerate() {
        for (other_name, other_from, other_events) in &responders[index + 1..] {
            if let Some((event, other_event)) =
                shared_event((from, events), (other_from, other_events))
            {
                return Err(DefinitionError::TwoAnswers {
                    one: format!("`{name}` ({event} of {from})"),
                    other: format!("`{other_name}` ({other_event} of {other_from})"),
                });
            }
        }
    }
    Ok(())
}

/// Why a handler can't be registered.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DefinitionError {
    /// The name has an invalid length or contains an invalid character.
    #[error("handler name `{0}` is not allowed: use 1 to 64 of a-z, 0-9, `_` and `-`")]
    Name(String),
    /// `from` matches no valid source name.
    #[error(
        "handler `{handler}` listens to `{from}`, which is not a valid source name: use a source's name, a pattern \
         of a-z, 0-9, `_`, `-` and `*`, or `@outbox` for messages"
    )]
    From {
        /// The handler's name.
        handler: String,
        /// The source name or pattern given.
        from: String,
    },
    /// The handler subscribes to no event types.
    #[error(
        "handler `{0}` listens to no event type: name some, such as `invoice.*`; `*` takes every event"
    )]
    NoPattern(String),
    /// An event type pattern is invalid.
    #[error("handler `{handler}`: {why}")]
    Pattern {
        /// The handler's name.
        handler: String,
        /// Why the pattern is invalid.
        why: String,
    },
    /// A filter condition is invalid.
    #[error("handler `{handler}`: {why}")]
    Condition {
        /// The handler's name.
        handler: String,
        /// Why the condition is invalid.
        why: String,
    },
    /// The handler both answers requests and uses ordering. A job that waits for other jobs would answer too late.
    #[error(
        "handler `{0}` both responds to requests and orders all of them: a job that waits for other jobs would \
         respond too late, so use the default order or let another handler respond"
    )]
    RespondsInOrder(String),
    /// Two handlers would both produce the response to the same request.
    #[error(
        "handlers {one} and {other} would both respond to one event, but a request can have only one response: \
         narrow the events of one of them, or let only one respond"
    )]
    TwoAnswers {
        /// The first handler.
        one: String,
        /// The second handler.
        other: String,
    },
    /// An option that must be positive was set to zero.
    #[error("handler `{handler}`: {option} must not be zero")]
    Zero {
        /// The handler's name.
        handler: String,
        /// The name of the option that is zero.
        option: &'static str,
    },
    /// The handler sets a burst size, but has no rate limit.
    #[error("handler `{0}` has a burst but no rate limit: give it a rate, or leave the burst out")]
    Burst(String),
    /// The initial retry delay is longer than the maximum retry delay.
    #[error("handler `{0}`: the back-off's base is above its cap; lower the base or raise the cap")]
    Backoff(String),
    /// An option was set that has no effect with the handler's ordering mode.
    #[error(
        "handler `{handler}`: {option} has no effect with order \"{order}\": choose an order that has it \
         (`on_failure` and `block_for` are for \"object\" and \"lane\"), or leave it out"
    )]
    NoOrder {
        /// The handler's name.
        handler: String,
        /// The name of the option that has no effect.
        option: &'static str,
        /// The handler's ordering mode.
        order: &'static str,
    },
    /// The reorder window is longer than allowed.
    #[error(
        "handler `{0}`: the reorder window is longer than 5 s, and every key would wait that long: shorten it"
    )]
    Window(String),
    /// An option is invalid: one that says where to find the ordering key or version in a request, or one for batches.
    #[error("handler `{handler}`: {option} {why}")]
    Place {
        /// The handler's name.
        handler: String,
        /// The name of the invalid option.
        option: &'static str,
        /// Why the option's value is invalid.
        why: String,
    },
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::handler::options::tests::{named, nothing};
    use crate::handler::{Batch, BatchContext, BatchEvent, HandlerError, Raw, on};
    use crate::internal::*;
    use hookgate_base::condition::Condition;

    use hookgate_config::{OnFailure, Order};

    async fn many(_: &[BatchEvent<Raw>], _: &mut BatchContext) -> Result<(), HandlerError> {
        Ok(())
    }

    #[test]
    fn invalid_handler_options_are_rejected_with_the_handler_name() {
        let second = Duration::from_secs(1);
        let too_long = "x".repeat(65);
        let refused = [
            named("").run(nothing),
            named("Credit").run(nothing),
            named(&too_long).run(nothing),
            on("", &["*"]).name("credit").run(nothing),
            on("Stripe", &["*"]).name("credit").run(nothing),
            on("stripe", &[] as &[&str]).name("credit").run(nothing),
            on("stripe", &["invoice.* "]).name("credit").run(nothing),
            named("credit").attempts(0).run(nothing),
            named("credit").concurrency(0).run(nothing),
            named("credit").timeout(Duration::ZERO).run(nothing),
            named("credit").rate(0, second).run(nothing),
            named("credit").rate(1, Duration::ZERO).run(nothing),
            named("credit").rate(1, second).burst(0).run(nothing),
            named("credit").burst(1).run(nothing),
            named("credit").backoff(second, 0, second).run(nothing),
            named("credit").backoff(2 * second, 2, second).run(nothing),
            named("credit")
                .order(Order::None)
                .on_failure(OnFailure::Skip)
                .run(nothing),
            named("credit")
                .order(Order::Latest)
                .on_failure(OnFailure::Skip)
                .run(nothing),
            named("credit")
                .order(Order::Latest)
                .on_failure(OnFailure::Halt)
                .run(nothing),
            named("credit")
                .order(Order::Latest)
                .block_for(second)
                .run(nothing),
            named("credit")
                .order(Order::None)
                .block_for(second)
                .run(nothing),
            named("credit")
                .order(Order::None)
                .reorder_window(second)
                .run(nothing),
            named("credit")
                .order(Order::Lane)
                .reorder_window(Duration::from_millis(5001))
                .run(nothing),
            named("credit")
                .order(Order::None)
                .ordering_key(&["json:/id"])
                .run(nothing),
            named("credit")
                .order(Order::Lane)
                .ordering_key(&["id"])
                .run(nothing),
            named("credit")
                .order(Order::Latest)
                .version(&["json:id"])
                .run(nothing),
            named("credit")
                .order(Order::Lane)
                .version(&["json:/a"; 9])
                .run(nothing),
            named("credit").give_up_after(Duration::ZERO).run(nothing),
            named("credit")
                .when(Condition::json("amount").equals(1))
                .run(nothing),
            named("credit").when(Condition::any([])).run(nothing),
            named("credit").order(Order::Lane).respond().run(nothing),
            named("credit").respond().run_batch(Batch::new(), many),
            named("credit").run_batch(Batch::new().events(0), many),
            named("credit").run_batch(Batch::new().events(1001), many),
            named("credit").run_batch(Batch::new().bytes(0), many),
            named("credit").run_batch(Batch::new().wait(61 * second), many),
        ];
        for handler in refused {
            let error = handler
                .check()
                .expect_err(&format!("{handler:?} must be refused"));
            assert!(
                error.to_string().contains(&format!("`{}`", handler.name())),
                "{error}"
            );
        }
    }

    #[test]
    fn each_order_accepts_its_applicable_options() {
        let fine = [
            named("a")
                .order(Order::Lane)
                .on_failure(OnFailure::Halt)
                .reorder_window(Duration::from_secs(5)),
            named("b")
                .order(Order::Lane)
                .on_failure(OnFailure::Skip)
                .block_for(Duration::from_secs(1)),
            named("c")
                .order(Order::Latest)
                .ordering_key(&["json:/id", "header:x"])
                .version(&["json:/v + json:/w"]),
        ];
        for handler in fine {
            assert_eq!(handler.run(nothing).check(), Ok(()));
        }
    }

    #[test]
    fn two_responding_handlers_for_the_same_event_are_rejected() {
        let responds = |name: &str, from: &str, events: &str| {
            on(from, &["other", events])
                .name(name)
                .respond()
                .run(nothing)
        };
        let apart = [
            responds("a", "slack", "x.*"),
            responds("b", "stripe", "x.*"),
            named("c").run(nothing),
        ];
        assert_eq!(super::refuse_two_answers(&apart), Ok(()));
        let both = [
            responds("a", "slack*", "x.*"),
            on("*", &["*.y"]).name("b").respond().run(nothing),
        ];
        let refused = super::refuse_two_answers(&both).unwrap_err().to_string();
        assert!(
            refused.contains("`a` (x.* of slack*)") && refused.contains("`b` (*.y of *)"),
            "{refused}"
        );
    }

    #[test]
    fn rust_handler_defaults_match_the_config_defaults() {
        use hookgate_config::{Mode, Settings};

        let settings = Settings::from_toml("", &Default::default(), Mode::Dev).unwrap();
        assert_eq!(
            named("credit").run(nothing).options,
            *settings.handler_defaults
        );
    }

    #[test]
    fn a_source_may_be_a_pattern() {
        assert_eq!(on("*", &["*"]).name("all").run(nothing).check(), Ok(()));
        assert_eq!(
            on("stripe-*", &["*"]).name("all").run(nothing).check(),
            Ok(())
        );
    }

    #[test]
    fn an_invalid_option_is_named_in_the_error() {
        let error =
            |handler: crate::handler::Named| handler.run(nothing).check().unwrap_err().to_string();

        assert_eq!(
            error(named("a").attempts(0)),
            "handler `a`: attempts must not be zero"
        );
        assert_eq!(
            error(named("a").rate(0, Duration::from_secs(1))),
            "handler `a`: the rate must not be zero"
        );
        assert!(
            error(named("a").ordering_key(&["id"]))
                .starts_with("handler `a`: ordering_key cannot be read")
        );
        assert!(
            error(named("a").version(&["id"])).starts_with("handler `a`: version cannot be read")
        );
    }
}
