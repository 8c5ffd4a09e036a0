//! Tests the network behaviour of forwards: connecting, resending requests, and handling faulty destinations.

mod authentication;
mod aws;
mod connection_errors;
mod dns_changes;
mod early_responses;
mod failures_with_2xx;
mod forwarded_headers;
mod handler_outcomes;
mod oauth2;
mod proxies;
mod query;
mod raw_server;
mod resends;
mod resource_use;
mod script_files;
mod scripts;
mod slow;
mod statuses;
pub(crate) mod tls;

use sqlx::PgPool;

/// Returns TOML for a forward named `app` that sends all `stripe` events and retries immediately. `more` holds extra
/// settings.
fn forward(to: &str, more: &str) -> String {
    format!(
        "[[forward]]\nname = 'app'\nfrom = 'stripe'\nevents = ['*']\nto = '{to}'\nsign = 'none'\n\
         backoff_base = '1ms'\nbackoff_cap = '1ms'\n{more}\n"
    )
}

/// The error of the first attempt that ended.
async fn first_error(pool: &PgPool) -> Option<String> {
    sqlx::query_scalar("select error from hookgate.attempts order by ended_at limit 1")
        .fetch_optional(pool)
        .await
        .expect("read attempts")
        .flatten()
}
