//! Statements that several parts of this crate share. Those of one feature lie in its folder.

pub(crate) mod approval_alerts;
pub(crate) mod archived;
pub(crate) mod failing_steps;
pub(crate) mod logouts;
pub(crate) mod missed;
pub(crate) mod removed_sources;
pub(crate) mod tenant_tokens;
