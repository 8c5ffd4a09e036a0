//! Decides how much the tests try that combine every provider with many inputs.

/// Whether every combination is tried.
pub(crate) fn is_exhaustive() -> bool {
    std::env::var_os("HOOKGATE_EXHAUSTIVE").is_some()
}

/// One in `step` of the cases, or all in an exhaustive run. Consecutive rounds get different cases.
pub(crate) fn share<T>(
    cases: impl IntoIterator<Item = T>,
    step: usize,
    round: usize,
) -> impl Iterator<Item = T> {
    let step = if is_exhaustive() { 1 } else { step };
    cases.into_iter().skip(round % step).step_by(step)
}
