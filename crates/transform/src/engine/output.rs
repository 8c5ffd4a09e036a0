//! Turns the strings that `js/result.js` wrote into an [`Output`].

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::CONTENT_TYPE;
use http::{HeaderName, HeaderValue, Method};
use rquickjs::Object;
use rquickjs::convert::List;

use super::failure::Failure;
use super::{host, json};
use crate::{Input, Output};

/// A name, and its value unless it is removed.
type Header = List<(String, Option<String>)>;

const JSON: &str = "application/json";

/// Fails if the result has more than `limit` bytes.
pub(super) fn read(written: &Object<'_>, input: &Input, limit: usize) -> Result<Output, Failure> {
    let caught = |error| Failure::caught(written.ctx(), &error);
    let text = |name: &str| written.get::<_, Option<String>>(name).map_err(caught);
    let headers: Option<Vec<Header>> = written.get("headers").map_err(caught)?;
    let set = headers.iter().flatten().filter_map(|List((name, value))| value.as_ref().and(Some(name)));
    let spellings = set.filter(|name| name.bytes().any(|byte| byte.is_ascii_uppercase())).cloned().collect();
    let headers = headers.into_iter().flatten().map(|List((name, value))| header(&name, value, input));
    let mut output = Output {
        headers: headers.collect::<Result<_, _>>()?,
        spellings,
        method: text("method")?.as_deref().map(method).transpose()?,
        path: text("path")?,
        query: text("query")?.map(|query| query.strip_prefix('?').map(str::to_owned).unwrap_or(query)),
        key: text("key")?,
        subject: text("subject")?,
        args: written.get("args").map_err(caught)?,
        ..Output::default()
    };
    if let Some(format) = text("format")? {
        output.is_null = format == "null";
        let mut body = text("body")?.unwrap_or_default().into_bytes();
        if format == "base64" {
            body = STANDARD.decode(body).map_err(|error| Failure::Misfit(format!("`body` is damaged: {error}")))?;
        }
        let is_own = written.get::<_, Option<bool>>("isOwnJson").map_err(caught)? == Some(true);
        if !(is_own && json::is_same(&body, host::document(input).as_bytes())) {
            let is_chosen = output.headers.iter().any(|(name, _)| name == CONTENT_TYPE);
            output.content_type = content_type(&format, &body, is_own, input).filter(|_| !is_chosen);
            output.body = Some(body.into());
        }
    }
    match size(&output) {
        size if size > limit => Err(Failure::Output(size)),
        _ => Ok(output),
    }
}

fn header(name: &str, value: Option<String>, input: &Input) -> Result<(HeaderName, Option<HeaderValue>), Failure> {
    let name = HeaderName::try_from(name)
        .map_err(|_| Failure::Misfit(format!("`{name}` is not a header name: use letters, digits and -")))?;
    let Some(text) = value else { return Ok((name, None)) };
    // A received value keeps the bytes that are not UTF-8.
    let received = input.headers.get(&name).filter(|value| String::from_utf8_lossy(value.as_bytes()) == text);
    let value = received.cloned().map_or_else(|| HeaderValue::try_from(text), Ok).map_err(|_| {
        Failure::Misfit(format!("the header `{name}` has a line break or a control character: use encodeURIComponent"))
    })?;
    Ok((name, Some(value)))
}

fn method(text: &str) -> Result<Method, Failure> {
    text.to_ascii_uppercase().parse().map_err(|_| Failure::Misfit("`method` is not a method, such as \"PUT\"".into()))
}

/// The type of a body for which the script named none.
fn content_type(format: &str, body: &[u8], is_own: bool, input: &Input) -> Option<HeaderValue> {
    let received = input.content_type.as_deref().and_then(|text| HeaderValue::from_str(text).ok());
    let media_type = host::media_type(input);
    let is_parsed = media_type.ends_with("json") || media_type == host::FORM;
    let is_json = || {
        matches!(body.trim_ascii_start(), [b'{' | b'[', ..])
            && serde_json::from_slice::<serde::de::IgnoredAny>(body).is_ok()
    };
    let name = match format {
        _ if body.is_empty() => return None,
        "json" if is_own && media_type.ends_with("+json") => return received,
        "json" => JSON,
        "form" => host::FORM,
        _ if received.is_some() && body == input.body => return received,
        "text" if is_json() => JSON,
        // XML that a script has edited is still XML.
        _ if received.is_some() && !is_parsed => return received,
        "text" => "text/plain; charset=utf-8",
        _ => "application/octet-stream",
    };
    Some(HeaderValue::from_static(name))
}

fn size(output: &Output) -> usize {
    let Output { body, headers, path, query, key, subject, args, .. } = output;
    let texts = [path, query, key, subject].into_iter().flatten().chain(args.iter().flatten()).map(String::len);
    let headers = headers.iter().map(|(name, value)| name.as_str().len() + value.as_ref().map_or(0, HeaderValue::len));
    texts.chain(headers).chain(body.iter().map(|body| body.len())).sum()
}
