//! Defines the result of checking a session cookie, whether it is a token's or a person's.

use hookgate_config::TokenHash;

use super::sql::Login;
use crate::Caller;

/// What a cookie with a valid MAC stands for.
#[derive(Debug)]
pub(super) struct VerifiedCookie {
    pub(super) login: Login,
    pub(super) caller: Caller,
    /// Where a person can log out at their provider too.
    pub(super) logout_url: Option<String>,
    /// The hash of a token that is confined to a tenant. Whether that is still valid, and whose it is, must be looked up.
    pub(super) confined: Option<TokenHash>,
}
