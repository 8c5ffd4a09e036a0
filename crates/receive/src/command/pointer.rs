//! Builds and parses the URL of a command, `/in/SOURCE/OPERATION/KEY`. This module does no I/O.
//!
//! A key may contain any printable character, but proxies decode `%2F` and resolve `..` in URLs. So a key that is not
//! URL-safe is written as `=` followed by its base64url. Callers may also percent-encode any key.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hookgate_base::headers::URL_KEY_REMOVED as KEY_REMOVED;
use hookgate_base::percent::strictly_decoded;
use hookgate_config::{is_operation, is_plain_in_url as is_plain};
use hookgate_idempotency::Problem;

/// The identity of a command within its source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CommandId {
    /// The name of the caller that sent the command.
    pub(crate) tenant: String,
    /// The path after the source's name. Empty if there is none.
    pub(crate) operation: String,
    pub(crate) key: String,
}

impl CommandId {
    /// Returns the string by which commands are deduplicated, `TENANT/OPERATION/KEY`. Different commands always get
    /// different strings: only the operation can contain a slash, so the three parts can't be confused.
    pub(crate) fn identity(&self) -> String {
        format!("{}/{}/{}", self.tenant, self.operation, self.segment())
    }

    /// Encodes the idempotency key as the last segment of a URL.
    pub(super) fn segment(&self) -> String {
        let key = &self.key;
        if !key.starts_with('.') && key.bytes().all(is_plain) {
            return key.clone();
        }
        format!("={}", URL_SAFE_NO_PAD.encode(key))
    }
}

/// Returns the part of the path after the source's name and URL key. `target` must be the stored request target, in
/// which the placeholder `{url_key}` replaces the URL key. If the source has no URL key, any `{url_key}` in the path
/// came from the caller, and stays in the result.
pub(super) fn subpath<'t>(target: &'t str, source: &str, has_url_key: bool) -> &'t str {
    let path = target.split('?').next().unwrap_or_default();
    let subpath = path
        .strip_prefix("/in/")
        .and_then(|path| path.strip_prefix(source))
        .unwrap_or_default();
    let behind_key = subpath
        .strip_prefix('/')
        .and_then(|rest| rest.strip_prefix(KEY_REMOVED));
    behind_key.filter(|_| has_url_key).unwrap_or(subpath)
}

/// Validates the part of a POST request's path that follows the source's name, and returns it as the operation's name.
pub(super) fn operation(subpath: &str) -> Result<&str, Problem> {
    let Some(operation) = subpath.strip_prefix('/').filter(|rest| !rest.is_empty()) else {
        return Ok("");
    };
    if !is_operation(operation) {
        return Err(Problem::OperationInvalid(
            "the path after the source's name is the operation: use letters, digits, - _ . ~ : and /, at most 200 \
             characters",
        ));
    }
    Ok(operation)
}

/// Parses the operation and the idempotency key from the path of a status request.
pub(super) fn parse_status_path(subpath: &str) -> Result<(&str, String), Problem> {
    let Some((before, segment)) = subpath
        .rsplit_once('/')
        .filter(|(_, segment)| !segment.is_empty())
    else {
        return Err(Problem::OperationInvalid(
            "the path must end in the key: /in/SOURCE/OPERATION/KEY",
        ));
    };
    Ok((operation(before)?, key(segment).ok_or(Problem::KeyUnknown)?))
}

/// Decodes a key from a URL segment. Returns `None` if the segment is invalid.
fn key(segment: &str) -> Option<String> {
    let bytes = match segment.strip_prefix('=') {
        Some(encoded) => URL_SAFE_NO_PAD.decode(encoded).ok()?,
        None => strictly_decoded(segment)?,
    };
    String::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn pointer(tenant: &str, operation: &str, key: &str) -> CommandId {
        CommandId {
            tenant: tenant.into(),
            operation: operation.into(),
            key: key.into(),
        }
    }

    #[test]
    fn the_operation_is_the_path_behind_the_name_and_the_url_key() {
        for (target, expected) in [
            ("/in/pay", ""),
            ("/in/pay/", ""),
            ("/in/pay?a=/b", ""),
            ("/in/pay/charge", "charge"),
            ("/in/pay/cards/charge?x", "cards/charge"),
            ("/in/pay/{url_key}", ""),
            ("/in/pay/{url_key}/charge", "charge"),
        ] {
            assert_eq!(
                operation(subpath(target, "pay", true)).unwrap(),
                expected,
                "{target}"
            );
        }
        for target in [
            "/in/pay/a%20b",
            "/in/pay/a//b",
            "/in/pay/=a",
            &format!("/in/pay/{}", "a".repeat(201)),
        ] {
            assert!(operation(subpath(target, "pay", true)).is_err(), "{target}");
        }
    }

    #[test]
    fn status_path_key_is_the_decoded_last_segment() {
        for (path, operation, key) in [
            ("/charge/k", "charge", "k"),
            ("/k", "", "k"),
            ("/cards/charge/order%2F7%3b", "cards/charge", "order/7;"),
            ("/charge/=Li4", "charge", ".."),
        ] {
            assert_eq!(
                parse_status_path(path).unwrap(),
                (operation, key.to_owned()),
                "{path}"
            );
        }
        for path in [
            "",
            "/charge/",
            "/charge/%2",
            "/charge/%zz",
            "/charge/=?",
            "/charge/%ff",
            "/a b/k",
        ] {
            assert!(parse_status_path(path).is_err(), "{path}");
        }
    }

    #[test]
    fn command_identity_keeps_tenant_operation_and_key_separate() {
        let identity = |tenant, operation, key| pointer(tenant, operation, key).identity();
        assert_eq!(identity("acme", "charge", "order-7"), "acme/charge/order-7");
        assert_ne!(identity("a", "b/c", "d"), identity("a", "b", "c/d"));
        assert_ne!(identity("a", "", "b/c"), identity("a", "b", "c"));
    }

    proptest! {
        #[test]
        fn command_key_round_trips_through_its_status_url_without_collisions(key in "[ -~]{1,255}", other in "[ -~]{1,255}") {
            let (one, another) = (pointer("a", "b", &key), pointer("a", "b", &other));
            let segment = one.segment();
            prop_assert!(segment.bytes().all(|byte| is_plain(byte) || byte == b'='));
            prop_assert!(!segment.starts_with('.'));
            prop_assert_eq!(parse_status_path(&format!("/b/{segment}")).unwrap().1, key.clone());
            prop_assert_eq!(one.identity() == another.identity(), key == other);
        }

        #[test]
        fn command_path_parsers_never_panic(path in "\\PC{0,50}") {
            let _ = parse_status_path(&path);
            let _ = operation(&path);
        }
    }
}
