//! `auth` and `proxy_auth` of a `[[forward]]`: fetches the referenced credentials and builds the authorization header.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderName, HeaderValue, header};
use serde::Deserialize;

use super::StaticHeader;
use crate::config::reader::{Entry, Reader, Stop};
use crate::config::secret::{Keyring, WrittenSecret};
use crate::config::value::{Value, values};

/// How hookgate authenticates to a destination.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "lowercase", expecting = "{ bearer = … } or { basic = { user, password } }")]
enum Auth {
    Bearer(WrittenSecret),
    Basic(Basic),
}

/// A user name and its password.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "a table of `user` and `password`")]
pub(super) struct Basic {
    user: String,
    password: WrittenSecret,
}

values!(hidden Basic => "table");

/// The `authorization` header, written as [`Auth`].
impl Value for StaticHeader {
    const KIND: &'static str = "table";

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, Stop> {
        reader.accept(entry.deserialize::<Auth>()?.resolve(&entry.key, &reader.keyring))
    }

    fn secrets(&self) -> Vec<Vec<u8>> {
        vec![self.value.as_bytes().to_vec()]
    }
}

impl Auth {
    fn resolve(self, prefix: &str, keyring: &Keyring<'_>) -> Result<StaticHeader, String> {
        match self {
            Self::Bearer(token) => {
                let key = format!("{prefix}.bearer");
                let token = keyring.fetch(&key, token)?;
                let value = sensitive(&key, &format!("Bearer {}", token.expose()))?;
                Ok(StaticHeader { name: header::AUTHORIZATION, value, reference: token.reference().clone() })
            }
            Self::Basic(basic) => basic.resolve(&format!("{prefix}.basic"), header::AUTHORIZATION, keyring),
        }
    }
}

impl Basic {
    /// Builds the Basic authentication header (RFC 7617). A colon separates the user name from the password, so the
    /// user name can't contain a colon.
    pub(super) fn resolve(self, key: &str, name: HeaderName, keyring: &Keyring<'_>) -> Result<StaticHeader, String> {
        if self.user.contains(':') {
            return Err(format!(
                "`{key}.user` has a colon in it, which Basic authentication uses as a separator: choose another user \
                 name"
            ));
        }
        let password = keyring.fetch(&format!("{key}.password"), self.password)?;
        let pair = BASE64_STANDARD.encode(format!("{}:{}", self.user, password.expose()));
        let value = sensitive(key, &format!("Basic {pair}"))?;
        Ok(StaticHeader { name, value, reference: password.reference().clone() })
    }
}

fn sensitive(key: &str, text: &str) -> Result<HeaderValue, String> {
    let mut value: HeaderValue = text
        .parse()
        .map_err(|_| format!("`{key}` has a line break or control character in it: a credential is one line"))?;
    value.set_sensitive(true);
    Ok(value)
}
