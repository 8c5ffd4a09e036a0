//! `delay` and `debounce`: jobs that wait on purpose. The checks here hold for handlers of the file and in Rust.

use std::time::Duration;

use crate::declare::settings;
use crate::policy::HandlerSettings;
use crate::{HandlerPolicy, Order};

const MAX_DELAY: Duration = Duration::from_secs(14 * 86_400);

settings! {
    /// Lets a key's events wait until it is quiet.
    struct Debounce {
        /// How long to wait after the most recent event with the same ordering key.
        #[option(default = "10s")]
        quiet: Duration,
        /// The maximum time that an event waits, up to 14d. The default is ten times `quiet`.
        #[option(example = "2m")]
        longest: Option<Duration>,
    }
}

/// How long a handler's new jobs wait.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Waiting {
    pub delay: Duration,
    /// The quiet time, and the longest wait.
    pub debounce: Option<(Duration, Duration)>,
}

impl HandlerSettings {
    /// A handler that has no lanes or responds to senders ignores the `debounce` that it has inherited.
    pub fn waiting(&self, order: Order, responds: bool) -> Waiting {
        let times = |it: &Debounce| {
            (
                it.quiet,
                it.longest
                    .unwrap_or(it.quiet.saturating_mul(10).min(MAX_DELAY)),
            )
        };
        Waiting {
            delay: self.delay,
            debounce: self
                .debounce
                .as_ref()
                .filter(|_| order != Order::None && !responds)
                .map(times),
        }
    }
}

impl Waiting {
    /// The option that is wrong, and the rest of a sentence about it.
    pub fn fault(
        self,
        policy: &HandlerPolicy,
        responds: bool,
    ) -> Option<(&'static str, &'static str)> {
        const TOO_LONG: &str = "is longer than 14d: shorten it";
        Some(match self.debounce {
            _ if self.delay > MAX_DELAY => ("delay", TOO_LONG),
            _ if responds && !self.delay.is_zero() => (
                "delay",
                "would make `respond` too late: remove one of the two",
            ),
            None => return None,
            Some(_) if responds => (
                "debounce",
                "would make `respond` too late: remove one of the two",
            ),
            Some(_) if policy.order == Order::None => (
                "debounce",
                "has no effect with the order \"none\": choose another order",
            ),
            Some(_) if !(self.delay.is_zero() && policy.reorder_window.is_zero()) => (
                "debounce",
                "already waits and sorts: set `delay` and `reorder_window` to 0s",
            ),
            Some((quiet, _)) if quiet.as_millis() == 0 => {
                ("debounce.quiet", "is 0: set a duration above zero")
            }
            Some((quiet, longest)) if quiet.max(longest) > MAX_DELAY => ("debounce", TOO_LONG),
            Some((quiet, longest)) if longest < quiet => {
                ("debounce.longest", "is shorter than `quiet`: raise it")
            }
            Some(_) => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{Mode, Settings};

    #[test]
    fn invalid_delay_and_debounce_options_are_rejected() {
        for (options, refusal) in [
            ("delay = '14d'", None),
            ("[handler_defaults]\ndebounce = {}", None),
            ("order = 'lane'\ndebounce = { quiet = '7d' }", None),
            ("delay = '15d'", Some("`forward.f.delay` is longer")),
            ("delay = '1s'\nrespond = true", Some("`respond` too late")),
            ("debounce = {}", None),
            ("order = 'none'\ndebounce = {}", Some("has no effect")),
            (
                "order = 'lane'\ndelay = '1s'\ndebounce = {}",
                Some("already waits"),
            ),
            (
                "order = 'lane'\ndebounce = { quiet = '0s' }",
                Some("`forward.f.debounce.quiet` is 0"),
            ),
            (
                "order = 'lane'\ndebounce = { longest = '1s' }",
                Some("shorter than `quiet`"),
            ),
        ] {
            let text = format!(
                "[source.s]\nprovider = 'stripe'\nsecrets = ['whsec_0123456789abcdef']\n\
                 [[forward]]\nname = 'f'\nfrom = 's'\nto = 'http://127.0.0.1:9'\nsign = 'none'\n{options}"
            );
            let settings = Settings::from_toml(&text, &Default::default(), Mode::Dev).unwrap();
            let error = settings
                .refuse_contradictions()
                .err()
                .map(|error| error.to_string());
            assert_eq!(
                error.as_ref().map(|it| it.contains(refusal.unwrap_or("?"))),
                refusal.map(|_| true),
                "{error:?}"
            );
        }
    }
}
