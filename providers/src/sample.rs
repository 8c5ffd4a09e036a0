//! Realistic sample events, written for the simulator and the tests.

use sha2::{Digest, Sha256};

use crate::Headers;
use crate::scheme::timestamp::rfc3339;

/// A sample event. Its header values and body may contain these placeholders:
///
/// - `{{id}}`: the delivery id.
/// - `{{number}}`: the delivery id as a number, for providers with numeric ids.
/// - `{{object}}`: the id of the object that the event is about.
/// - `{{now}}`: the time in Unix seconds.
/// - `{{now_rfc3339}}`: the time in RFC 3339 format.
/// - `{{now_zoneless}}`: like `{{now_rfc3339}}`, but without the final `Z`.
#[derive(Debug, Clone, Copy)]
pub struct Sample {
    /// The event type, as handlers see it.
    pub event: &'static str,
    /// The headers the provider would send, without those that [`crate::sign`] adds.
    pub headers: &'static [(&'static str, &'static str)],
    /// The body.
    pub body: &'static str,
    /// The default for `{{object}}`.
    pub object: &'static str,
}

impl Sample {
    /// The headers and the body of this event with the given delivery id, sent at `now` (Unix seconds).
    pub fn render(&self, id: &str, now: i64) -> (Headers, Vec<u8>) {
        self.render_for(self.object, id, now)
    }

    /// Like `render`, but replaces `{{object}}` with `object` instead of the default.
    pub fn render_for(&self, object: &str, id: &str, now: i64) -> (Headers, Vec<u8>) {
        let fill = |template: &str| {
            template
                .replace("{{now_rfc3339}}", &rfc3339(now))
                .replace("{{now_zoneless}}", rfc3339(now).trim_end_matches('Z'))
                .replace("{{now}}", &now.to_string())
                .replace("{{object}}", object)
                .replace("{{id}}", id)
                .replace("{{number}}", &number(id))
        };
        (
            self.headers
                .iter()
                .map(|(name, value)| (name, fill(value)))
                .collect(),
            fill(self.body.trim_end()).into_bytes(),
        )
    }
}

/// Converts a delivery id to a number that JavaScript can represent exactly. A short numeric id is kept; other ids are
/// mapped to numbers that are unlikely to collide.
fn number(id: &str) -> String {
    let is_number = (1..=15).contains(&id.len())
        && id.bytes().all(|byte| byte.is_ascii_digit())
        && !id.starts_with('0');
    if is_number {
        return id.to_owned();
    }
    let hash = Sha256::digest(id);
    let number = hash
        .iter()
        .take(6)
        .fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
    (number + 1).to_string()
}

#[cfg(test)]
mod tests {
    use super::number;

    #[test]
    fn sample_id_maps_to_a_stable_number_and_numeric_ids_are_kept() {
        assert_eq!(number("118027"), "118027");
        for id in ["", "0", "007", "5b6f0d6e-77aa", "99999999999999999999"] {
            let found: u64 = number(id).parse().expect("a number");
            assert!(
                (1..=1 << 48).contains(&found) && number(id) != id,
                "{id}: {found}"
            );
            assert_eq!(number(id), number(id));
        }
        assert_ne!(number("a"), number("b"));
    }
}
