//! Reads and writes `repair_sources.endpoints`, which is all that releases before migration 0076 know of a webhook.

use chrono::{DateTime, Utc};
use hookgate_base::condition::Pattern;
use serde::{Deserialize, Serialize};

use super::{History, Hook, Owner, Span, State};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LegacyEndpoint {
    id: String,
    seen_at: DateTime<Utc>,
    is_disabled: bool,
    types: Vec<SubscribedPeriod>,
}

/// The time in which an endpoint took the types of one pattern.
#[derive(Debug, Serialize, Deserialize)]
struct SubscribedPeriod {
    pattern: Pattern,
    since: Option<DateTime<Utc>>,
    until: Option<DateTime<Utc>>,
}

impl History {
    /// Such a release has watched the endpoints since `enrolled_at`, and last found them to be `owner`'s.
    pub(crate) fn from_legacy(
        known: &[LegacyEndpoint],
        owner: &Owner,
        enrolled_at: DateTime<Utc>,
        has_own_list: bool,
    ) -> Self {
        let hook = |known: &LegacyEndpoint| {
            let present = known.types.iter().filter(|taken| taken.until.is_none());
            let mut types: Vec<Pattern> = present.map(|taken| taken.pattern.clone()).collect();
            types.sort_by_cached_key(ToString::to_string);
            let changes = known
                .types
                .iter()
                .filter_map(|taken| taken.since.max(taken.until));
            let (origin, path) = Default::default();
            let state = State {
                owner: owner.clone(),
                origin,
                path,
                is_enabled: !known.is_disabled,
                types,
            };
            let spans = vec![Span {
                since: changes.max().unwrap_or(enrolled_at),
                until: known.seen_at,
                state,
            }];
            Hook {
                id: known.id.clone(),
                has_own_list,
                first_seen_at: enrolled_at,
                spans,
                ..Hook::default()
            }
        };
        Self {
            hooks: known.iter().map(hook).collect(),
            ..Self::default()
        }
    }

    /// The source's present endpoints. Their types count only from the last edit on, so that a rollback runs nothing
    /// from before it.
    pub(crate) fn to_legacy(&self) -> Vec<LegacyEndpoint> {
        let remembered = |hook: &Hook| {
            let Span {
                since,
                until,
                state,
            } = hook.spans.last().filter(|_| hook.is_own())?;
            let taken = |pattern: &Pattern| SubscribedPeriod {
                pattern: pattern.clone(),
                since: Some(*since),
                until: None,
            };
            let types = state.types.iter().map(taken).collect();
            Some(LegacyEndpoint {
                id: hook.id.clone(),
                seen_at: *until,
                is_disabled: !state.is_enabled,
                types,
            })
        };
        self.hooks.iter().filter_map(remembered).collect()
    }
}
