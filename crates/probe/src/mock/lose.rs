//! Decides which responses the mock drops.

use serde::de::{Deserialize, Deserializer};
use sha2::{Digest, Sha256};

use crate::setting_visitor::SettingVisitor;

/// A route's `lose` setting, which selects the responses that the mock drops.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) enum Lose {
    #[default]
    Nothing,
    /// Drops the first response for each key.
    First,
    /// Drops this fraction of all responses, from 0 to 1.
    Rate(f64),
}

impl Lose {
    /// Returns whether to drop the response to this attempt. The result depends only on the arguments, so a run is
    /// reproducible even if its requests arrive in a different order.
    pub(crate) fn loses(self, seed: u64, key: &str, attempt: u64) -> bool {
        match self {
            Self::Nothing => false,
            Self::First => attempt == 1,
            Self::Rate(rate) => {
                let mut hasher = Sha256::new();
                hasher.update(seed.to_be_bytes());
                hasher.update(attempt.to_be_bytes());
                hasher.update(key);
                let hash = hasher.finalize();
                let drawn = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
                f64::from(drawn) < rate * 2f64.powi(32)
            }
        }
    }
}

const EXPECTED: &str = "\"first\" or a share from 0 to 1";

impl<'de> Deserialize<'de> for Lose {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        SettingVisitor {
            expected: EXPECTED,
            text: Self::named,
            number: Some(Self::share),
        }
        .read(input)
    }
}

impl Lose {
    fn named(text: &str) -> Result<Self, String> {
        if text == "first" {
            Ok(Self::First)
        } else {
            Err(format!("`lose` is {EXPECTED}"))
        }
    }

    fn share(rate: f64) -> Result<Self, String> {
        if (0.0..=1.0).contains(&rate) {
            Ok(Self::Rate(rate))
        } else {
            Err(format!("`lose` is {EXPECTED}"))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Lose;

    #[test]
    fn loss_rate_drops_its_share_of_responses_deterministically_per_seed() {
        let lost = |rate, seed| {
            let tries = (0..1000).map(|key| Lose::Rate(rate).loses(seed, &key.to_string(), 1));
            tries.collect::<Vec<_>>()
        };
        let share = lost(0.2, 1).iter().filter(|lost| **lost).count();
        assert!((150..250).contains(&share), "{share}");
        assert_eq!(lost(0.2, 1), lost(0.2, 1));
        assert_ne!(lost(0.2, 1), lost(0.2, 2));
        assert!(lost(1.0, 1).iter().all(|lost| *lost) && !lost(0.0, 1).contains(&true));
    }
}
