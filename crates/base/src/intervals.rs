//! Lets a test shorten hookgate's fixed intervals, all by one factor. Optimised builds ignore the factor.
//!
//! Pass an interval through [`scaled`] if hookgate only waits during it: the period of a background task, or how long a
//! failure must last before it is reported. Never scale the time limit of an operation, because a busy machine does not
//! work faster in a test. Durations from the configuration are not scaled either, because a test can set those itself.

use std::num::NonZeroU32;
use std::sync::{LazyLock, Mutex};
use std::time::Duration;

use chrono::TimeDelta;
use tokio::runtime::{Handle, Id};

use crate::locked;

/// The environment variable that sets the factor for a whole process.
pub const SPEEDUP_VARIABLE: &str = "HOOKGATE_TEST_SPEEDUP";

static PROCESS_SPEEDUP: LazyLock<NonZeroU32> = LazyLock::new(|| {
    let value = std::env::var(SPEEDUP_VARIABLE).unwrap_or_default();
    value.parse().unwrap_or(NonZeroU32::MIN)
});

/// Tests that share a process each have their own runtime.
static RUNTIME_SPEEDUPS: Mutex<Vec<(Id, NonZeroU32)>> = Mutex::new(Vec::new());

/// Returns `interval`, divided by the current [`speedup`].
pub fn scaled(interval: Duration) -> Duration {
    interval / speedup().get()
}

/// [`scaled`] for an interval that is compared with timestamps.
pub fn scaled_delta(interval: TimeDelta) -> TimeDelta {
    interval / i32::try_from(speedup().get()).unwrap_or(i32::MAX)
}

/// The factor of the current runtime, or else of the process. It is 1 outside tests.
pub fn speedup() -> NonZeroU32 {
    if !cfg!(debug_assertions) {
        return NonZeroU32::MIN;
    }

    let current = Handle::try_current().ok().map(|runtime| runtime.id());
    locked(&RUNTIME_SPEEDUPS)
        .iter()
        .rfind(|(runtime, _)| Some(*runtime) == current)
        .map_or(*PROCESS_SPEEDUP, |(_, factor)| *factor)
}

/// Sets the factor for all gateways that start in this runtime from now on.
pub fn set_speedup(runtime: &Handle, factor: NonZeroU32) {
    locked(&RUNTIME_SPEEDUPS).push((runtime.id(), factor));
}

#[cfg(test)]
mod tests {
    use tokio::runtime::Runtime;

    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    fn minute_in(runtime: &Runtime) -> Duration {
        let task = runtime.spawn(async { scaled(MINUTE) });
        runtime.block_on(task).unwrap()
    }

    #[test]
    fn a_speedup_applies_only_to_its_runtime_and_only_in_debug_builds() {
        let (fast, other) = (Runtime::new().unwrap(), Runtime::new().unwrap());
        set_speedup(fast.handle(), NonZeroU32::new(4).unwrap());

        let expected = if cfg!(debug_assertions) { 15 } else { 60 };
        assert_eq!(minute_in(&fast), Duration::from_secs(expected));
        assert_eq!(minute_in(&other), MINUTE);
        assert_eq!(scaled(MINUTE), MINUTE);
    }
}
