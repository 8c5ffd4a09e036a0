//! Validates the settings of a `[[forward]]` to an SQS queue.

use reqwest::Url;

use crate::{Form, ForwardSettings, Rules, has_credentials, http_url};

const EXAMPLE: &str = "sqs://sqs.eu-west-1.amazonaws.com/123456789012/queue";

pub const RULES: Rules = Rules {
    name: "SQS",
    noun: "an SQS queue",
    example: EXAMPLE,
    schemes: &["sqs", "sqs+http"],
    tls_schemes: &["sqs"],
    aliases: &[("sqs", &["aws-sqs", "awssqs", "sqs+https"])],
    ports: &[],
    form: Form::Url,
    address,
    check,
};

/// The queue's URL as SQS knows it.
pub fn queue_url(to: &str) -> String {
    let (scheme, rest) = to.split_once("://").unwrap_or_default();
    format!(
        "{}://{rest}",
        if scheme.eq_ignore_ascii_case("sqs") {
            "https"
        } else {
            "http"
        }
    )
}

/// The host is read as that of an HTTP URL, so that the address that is checked is the one that is called.
fn address(prefix: &str, text: &str) -> Result<Url, String> {
    let no_queue = || {
        format!(
            "`{prefix}.to` is not an SQS queue: write its URL with sqs:// in place of https://, as in {EXAMPLE}"
        )
    };
    let queue = queue_url(text);
    if has_credentials(&Url::parse(&queue).map_err(|_| no_queue())?) {
        return Err(format!(
            "`{prefix}.to` has credentials in it, which end up in logs: put them in `{prefix}.aws.access_key_id` and \
             `{prefix}.aws.secret_access_key`"
        ));
    }
    let queue = http_url(&format!("{prefix}.to"), &queue)?;
    let path = queue.path().trim_end_matches('/');
    let name = path.rsplit('/').next().unwrap_or_default();
    let stem = name.strip_suffix(".fifo").unwrap_or(name);
    let is_name = !stem.is_empty()
        && stem
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
    let has_account = path.matches('/').count() > 1;
    if !is_name || !has_account || path.contains("//") || queue.query().is_some() {
        return Err(no_queue());
    }
    let scheme = if queue.scheme() == "https" {
        "sqs"
    } else {
        "sqs+http"
    };
    let (host, port) = queue
        .host_str()
        .zip(queue.port_or_known_default())
        .ok_or_else(no_queue)?;
    Url::parse(&format!("{scheme}://{host}:{port}{path}")).map_err(|_| no_queue())
}

fn check(prefix: &str, forward: &ForwardSettings) -> Result<(), String> {
    if forward.auth.is_some() {
        return Err(format!(
            "`{prefix}.auth` is set, and `{prefix}.to` is an SQS queue, which takes AWS's credentials: write them in \
             `{prefix}.aws`, or remove it"
        ));
    }
    Ok(())
}
