//! Serializes a handler's response for storage, and restores it for a retry.

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;

/// The response header that tells the client that it received the stored response to an earlier request.
pub const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

/// Response headers that are not stored, because they are specific to a connection or go out of date. Storing
/// `Set-Cookie` would also put a secret in the database.
const UNSTORED: [HeaderName; 6] = [
    header::CONNECTION,
    header::CONTENT_LENGTH,
    header::DATE,
    header::SET_COOKIE,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
];

/// The parts of a response that are stored, so that it can be sent again on a retry.
#[derive(Debug)]
pub struct Kept {
    /// The status code.
    pub status: i16,
    /// The header lines, followed by an empty line and the body. This is `None` for a large or streaming response.
    pub answer: Option<Vec<u8>>,
    /// The header `Location`.
    pub location: Option<String>,
}

impl Kept {
    /// Copies a response for storage. If the body's size is unknown or above `limit`, the body is not read, and only
    /// the status and the `Location` header are kept.
    ///
    /// # Errors
    ///
    /// When the body can't be read.
    pub async fn of(response: Response, limit: usize) -> Result<(Self, Response), axum::Error> {
        let (parts, body) = response.into_parts();
        let location = parts
            .headers
            .get(header::LOCATION)
            .and_then(|value| value.to_str().ok())
            .map(str::to_owned);
        let small = body
            .size_hint()
            .exact()
            .is_some_and(|size| size <= limit as u64);
        let (answer, body) = if small {
            let bytes = to_bytes(body, limit).await?;
            (Some(serialize(&parts.headers, &bytes)), Body::from(bytes))
        } else {
            (None, body)
        };
        // Status codes are below 1000, so the conversion can't fail.
        let status = i16::try_from(parts.status.as_u16()).unwrap_or(i16::MAX);
        Ok((
            Self {
                status,
                answer,
                location,
            },
            Response::from_parts(parts, body),
        ))
    }
}

fn serialize(headers: &HeaderMap, body: &[u8]) -> Vec<u8> {
    let mut answer = Vec::with_capacity(body.len() + 128);
    for (name, value) in headers.iter().filter(|(name, _)| !UNSTORED.contains(name)) {
        // Header values can't contain line breaks, so a newline is a safe separator.
        answer.extend_from_slice(name.as_str().as_bytes());
        answer.push(b':');
        answer.extend_from_slice(value.as_bytes());
        answer.push(b'\n');
    }
    answer.push(b'\n');
    answer.extend_from_slice(body);
    answer
}

/// Restores a stored response and adds `Idempotent-Replayed: true`. Returns `None` if the data can't be parsed.
pub fn replayed(status: i16, answer: &[u8]) -> Option<Response> {
    let mut headers = HeaderMap::new();
    let mut rest = answer;
    loop {
        let end = rest.iter().position(|byte| *byte == b'\n')?;
        let line = &rest[..end];
        rest = &rest[end + 1..];
        if line.is_empty() {
            break;
        }
        let colon = line.iter().position(|byte| *byte == b':')?;
        let name = HeaderName::from_bytes(&line[..colon]).ok()?;
        headers.append(name, HeaderValue::from_bytes(&line[colon + 1..]).ok()?);
    }
    let mut response = Response::new(Body::from(rest.to_vec()));
    *response.status_mut() = StatusCode::from_u16(u16::try_from(status).ok()?).ok()?;
    *response.headers_mut() = headers;
    crate::refusal::mark_replayed(&mut response);
    Some(response)
}
