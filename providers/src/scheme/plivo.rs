//! The text that Plivo signs for a call: the URL, its sorted query, and the sorted form fields.
//! <https://www.plivo.com/docs/voice/concepts/signature-validation>

use super::message::form_body;
use crate::{Reject, Request};

/// Builds the text that Plivo signs. The form fields follow a `?` even if the URL has no query. If it has a query, a
/// dot separates the query from the fields.
pub(super) fn url_and_form(request: &Request<'_>) -> Result<String, Reject> {
    let (base, query) = request.url.split_once('?').unwrap_or((request.url, ""));
    let query = sorted(query.split('#').next().unwrap_or_default().as_bytes());
    let fields = sorted(form_body(request)?);
    let pairs: Vec<String> = query
        .iter()
        .map(|(name, value)| format!("{name}={value}"))
        .collect();
    let mut signed = base.split('#').next().unwrap_or_default().to_owned();
    if !pairs.is_empty() || !fields.is_empty() {
        signed.push('?');
    }
    signed.push_str(&pairs.join("&"));
    if !pairs.is_empty() && !fields.is_empty() {
        signed.push('.');
    }
    signed.extend(
        fields
            .iter()
            .flat_map(|(name, value)| [name.as_str(), value.as_str()]),
    );
    Ok(signed)
}

fn sorted(form: &[u8]) -> Vec<(String, String)> {
    let mut pairs: Vec<_> = form_urlencoded::parse(form).into_owned().collect();
    pairs.sort_unstable();
    pairs
}
