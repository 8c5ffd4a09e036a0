//! `auth` and `proxy_auth` of a `[[forward]]`: fetches the referenced credentials and builds the authorization header.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderName, HeaderValue, header};
use serde::Deserialize;

use super::{Login, StaticHeader};
use crate::declare::{Entry, ReadError, Reader, Value, values};
use crate::secret::{Keyring, Reference, WrittenSecret};
use crate::validators::refuse_if;

/// How hookgate authenticates to a destination.
#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    rename_all = "lowercase",
    expecting = "{ bearer = … } or { basic = { user, password } }"
)]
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

    fn read(entry: Entry<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
        let has = |key: &str| entry.value.get_ref().get(key).is_some();
        if ["creds", "credentials", "nkey"].into_iter().any(has) {
            let why = "takes `bearer` or `basic`: for NATS, write the option `nats_credentials` or `nkey` instead";
            return reader.accept(Err(format!("`{}` {why}", entry.key)));
        }
        reader.accept(
            entry
                .deserialize::<Auth>()?
                .resolve(&entry.key, &reader.keyring),
        )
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
                Ok(StaticHeader {
                    name: header::AUTHORIZATION,
                    value,
                    reference: token.reference().clone(),
                })
            }
            Self::Basic(basic) => {
                basic.resolve(&format!("{prefix}.basic"), header::AUTHORIZATION, keyring)
            }
        }
    }
}

impl Basic {
    pub(super) fn resolve(
        self,
        key: &str,
        name: HeaderName,
        keyring: &Keyring<'_>,
    ) -> Result<StaticHeader, String> {
        refuse_colon(&format!("`{key}.user`"), &self.user)?;
        let password = keyring.fetch(&format!("{key}.password"), self.password)?;
        let value = sensitive(key, &basic(&self.user, password.expose()))?;
        Ok(StaticHeader {
            name,
            value,
            reference: password.reference().clone(),
        })
    }
}

/// The credentials from the URL in the option `key`, as if they were written in `auth`.
pub(super) fn from_login(
    key: &str,
    login: &Login,
    reference: &Reference,
) -> Result<StaticHeader, String> {
    let text = match login {
        Login::Token(token) => format!("Bearer {token}"),
        Login::Password { user, password } => {
            refuse_colon(&format!("the user in `{key}`"), user)?;
            basic(user, password)
        }
    };
    Ok(StaticHeader {
        name: header::AUTHORIZATION,
        value: sensitive(key, &text)?,
        reference: reference.clone(),
    })
}

/// The value for Basic authentication (RFC 7617).
fn basic(user: &str, password: &str) -> String {
    format!(
        "Basic {}",
        BASE64_STANDARD.encode(format!("{user}:{password}"))
    )
}

fn refuse_colon(whose: &str, user: &str) -> Result<(), String> {
    let why = "has a colon in it, which Basic authentication uses as a separator: choose another user name";
    refuse_if(user.contains(':'), format!("{whose} {why}"))
}

fn sensitive(key: &str, text: &str) -> Result<HeaderValue, String> {
    let mut value: HeaderValue = text.parse().map_err(|_| {
        format!("`{key}` has a line break or control character in it: a credential is one line")
    })?;
    value.set_sensitive(true);
    Ok(value)
}
