//! Decides when a token is used, renewed and dropped, and how soon the next may be asked for. This module does no I/O.

use std::time::Duration;

use hookgate_base::Backoff;
use http::HeaderValue;
use tokio::time::Instant;

/// The lifetime of a token that comes without one.
const DEFAULT_TOKEN_LIFETIME: Duration = Duration::from_secs(300);
/// No token is kept longer.
const MAX_TOKEN_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// A token is renewed in the last quarter of its life, but at most this long before its end.
const RENEW_BEFORE: Duration = Duration::from_secs(300);
/// A token is not used in the last tenth of its life, but at most this long, so that it does not expire on the way.
const MARGIN: Duration = Duration::from_secs(10);
/// The pause after a failed renewal, while the old token is still valid.
const RENEW_AGAIN: Duration = Duration::from_secs(10);
/// The shortest time between two requests for a token. It doubles with each refused token in a row.
const PAUSE: Duration = Duration::from_secs(1);
const MAX_REQUEST_PAUSE: Duration = Duration::from_secs(30);
/// The longest `Retry-After` of the token endpoint that is obeyed.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(300);

#[derive(Default)]
pub(super) struct Schedule {
    token: Option<Token>,
    /// No token is asked for before this time, for this reason.
    pause: Option<(Instant, String)>,
    /// How many tokens the destination has refused since it last accepted one.
    refusals: u32,
}

struct Token {
    header: HeaderValue,
    asked: Instant,
    renew_at: Instant,
    expires: Instant,
}

impl Schedule {
    /// The token if it is valid, and whether a new one is due.
    pub(super) fn token(&self, now: Instant) -> Option<(HeaderValue, bool)> {
        let token = self.token.as_ref().filter(|token| now < token.expires)?;
        Some((token.header.clone(), token.renew_at <= now))
    }

    /// How long it is until a token may be asked for, and why.
    pub(super) fn pause(&self, now: Instant) -> (Duration, &str) {
        self.pause
            .as_ref()
            .map_or((Duration::ZERO, ""), |(until, why)| {
                (until.saturating_duration_since(now), why)
            })
    }

    /// The lifetime counts from the request, which was sent at `asked`.
    pub(super) fn granted(
        &mut self,
        header: HeaderValue,
        lifetime: Option<Duration>,
        asked: Instant,
    ) {
        let lifetime = lifetime
            .unwrap_or(DEFAULT_TOKEN_LIFETIME)
            .min(MAX_TOKEN_LIFETIME);
        let end = asked + lifetime;
        let (renew_at, expires) = (
            end - RENEW_BEFORE.min(lifetime / 4),
            end - MARGIN.min(lifetime / 10),
        );
        self.token = Some(Token {
            header,
            asked,
            renew_at,
            expires,
        });
        self.pause = Some((asked + PAUSE, "the last token has expired".to_owned()));
    }

    pub(super) fn not_granted(&mut self, why: String, retry_after: Option<Duration>, now: Instant) {
        self.pause = Some((
            now + retry_after
                .unwrap_or_default()
                .clamp(PAUSE, MAX_RETRY_AFTER),
            why,
        ));
        if let Some(token) = &mut self.token {
            token.renew_at = now + RENEW_AGAIN;
        }
    }

    pub(super) fn accepted(&mut self) {
        self.refusals = 0;
    }

    /// Drops the token that was `sent`. Requests that are refused together drop it once, and leave its successor alone.
    pub(super) fn refused(&mut self, sent: &HeaderValue) {
        let Some(token) = self.token.take_if(|token| token.header == sent) else {
            return;
        };
        let until = token.asked + Backoff::doubling(PAUSE, MAX_REQUEST_PAUSE).delay(self.refusals);
        self.refusals = self.refusals.saturating_add(1);
        if self
            .pause
            .as_ref()
            .is_none_or(|(earlier, _)| *earlier <= until)
        {
            let why =
                "the destination answers 401 to new tokens too: check `scopes` and `audience`";
            self.pause = Some((until, why.to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: HeaderValue = HeaderValue::from_static("Bearer first");
    const SECOND: HeaderValue = HeaderValue::from_static("Bearer second");

    fn secs(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn token_is_renewed_early_and_dropped_shortly_before_expiry() {
        let table = [
            (Some(3600), 3300, 3590),
            (Some(20), 15, 18),
            (None, 225, 290),
            (Some(u64::MAX), 86_100, 86_390),
        ];
        for (lifetime, renewed, dropped) in table {
            let (mut schedule, now) = (Schedule::default(), Instant::now());
            schedule.granted(FIRST, lifetime.map(secs), now);
            let is_due = |after| schedule.token(now + secs(after)).map(|(_, is_due)| is_due);
            let seen = [renewed - 1, renewed, dropped - 1, dropped].map(is_due);
            assert_eq!(
                seen,
                [Some(false), Some(true), Some(true), None],
                "{lifetime:?}"
            );
        }
    }

    #[test]
    fn a_failed_renewal_keeps_the_old_token_and_the_endpoints_wait_is_obeyed() {
        let (mut schedule, start) = (Schedule::default(), Instant::now());
        schedule.granted(FIRST, Some(secs(3600)), start);
        let now = start + secs(3300);
        schedule.not_granted("busy".to_owned(), Some(secs(20)), now);
        assert_eq!(schedule.token(now), Some((FIRST, false)));
        schedule.refused(&FIRST);
        assert_eq!(schedule.pause(now), (secs(20), "busy"));
    }

    #[test]
    fn rejected_tokens_are_replaced_with_backoff_until_one_is_accepted() {
        let (mut schedule, mut now) = (Schedule::default(), Instant::now());
        let mut refuse = |schedule: &mut Schedule| {
            schedule.granted(FIRST, None, now);
            schedule.refused(&FIRST);
            schedule.refused(&FIRST);
            let (pause, _) = schedule.pause(now);
            now += pause;
            pause.as_secs()
        };
        assert_eq!(
            [(); 7].map(|()| refuse(&mut schedule)),
            [1, 2, 4, 8, 16, 30, 30]
        );
        schedule.accepted();
        assert_eq!(refuse(&mut schedule), 1);
    }

    #[test]
    fn late_rejection_of_the_old_token_keeps_the_new_token() {
        let (mut schedule, now) = (Schedule::default(), Instant::now());
        schedule.granted(SECOND, None, now);
        schedule.refused(&FIRST);
        assert_eq!(schedule.token(now), Some((SECOND, false)));
    }
}
