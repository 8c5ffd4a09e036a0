//! A forward's `table`, and the database that it is in.

use std::fmt;

use super::{ForwardSettings, Login};
use crate::declare::{Entry, ReadError, Reader, Value, shown};
use crate::validators::refuse_if;
use crate::{ForwardDatabase, Invalid, Secret};

/// Postgres cuts a longer name short.
const MAX_IDENTIFIER_LEN: usize = 63;

/// A table's name, as Postgres has it in its catalog. It is displayed as SQL, with quotes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableName {
    pub schema: Option<String>,
    pub name: String,
}

impl TableName {
    /// Reads a name as SQL does: <https://www.postgresql.org/docs/current/sql-syntax-lexical.html#SQL-SYNTAX-IDENTIFIERS>
    fn parse(text: &str) -> Result<Self, String> {
        const SYNTAX_HINT: &str = "write name or schema.name, and put a part with other characters than letters, digits and _ in \
                           double quotes, as in 'app.\"web-hooks\"'";
        let wrong = || format!("is not the name of a table: {SYNTAX_HINT}");
        let (first, rest) = identifier(text.trim()).ok_or_else(wrong)?;
        let table = match rest.strip_prefix('.').and_then(identifier) {
            None if rest.is_empty() => Self {
                schema: None,
                name: first,
            },
            Some((name, "")) => Self {
                schema: Some(first),
                name,
            },
            _ => return Err(wrong()),
        };
        let is_long = table
            .schema
            .iter()
            .chain([&table.name])
            .any(|part| part.len() > MAX_IDENTIFIER_LEN);
        refuse_if(
            is_long,
            format!("is too long: Postgres takes {MAX_IDENTIFIER_LEN} bytes for a name"),
        )?;
        let is_ours = table.schema.as_deref() == Some("hookgate");
        refuse_if(
            is_ours,
            "is in the schema `hookgate`, which is for the gateway's own tables: choose another",
        )?;
        Ok(table)
    }

    /// One part of a name as SQL.
    pub fn quoted(part: &str) -> String {
        format!("\"{}\"", part.replace('"', "\"\""))
    }
}

/// Splits off the first part of a name.
fn identifier(text: &str) -> Option<(String, &str)> {
    let Some(mut rest) = text.strip_prefix('"') else {
        let end = text
            .find(|c: char| !c.is_alphanumeric() && !"_$".contains(c))
            .unwrap_or(text.len());
        return (end > 0).then(|| (text[..end].to_ascii_lowercase(), &text[end..]));
    };
    let mut part = String::new();
    loop {
        let (piece, after) = rest.split_once('"')?;
        part.push_str(piece);
        match after.strip_prefix('"') {
            Some(after) => rest = after,
            None => {
                return (!part.is_empty() && !part.contains(char::is_control))
                    .then_some((part, after));
            }
        }
        part.push('"');
    }
}

impl fmt::Display for TableName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = self
            .schema
            .iter()
            .chain([&self.name])
            .map(|part| Self::quoted(part))
            .collect();
        f.write_str(&parts.join("."))
    }
}

impl Value for TableName {
    const KIND: &'static str = "string";

    fn read(entry: Entry<'_>, _: &mut Reader<'_>) -> Result<Self, ReadError> {
        let malformed = |why| ReadError::Malformed {
            message: format!("`{}` {why}", entry.key),
            at: entry.value.span().start,
        };
        Self::parse(&entry.deserialize::<String>()?).map_err(malformed)
    }
}

shown!(TableName, |it| {
    let quoted = it.to_string();
    let plain = quoted.replace('"', "");
    if Self::parse(&plain).as_ref() == Ok(it) {
        plain
    } else {
        quoted
    }
});

impl ForwardSettings {
    /// The database of a forward to a table: `to`, with what `auth`, `tls` and `connect_timeout` add. The error
    /// continues a sentence that begins with `to`.
    pub fn database(&self) -> Result<ForwardDatabase, Invalid> {
        let text = self
            .written_to()
            .ok_or("must be written in the configuration")?
            .expose();
        let seconds = self.connection.connect_timeout.as_secs().clamp(1, 3600);
        let mut before = vec![("connect_timeout", seconds.to_string())];
        let mut after = Vec::new();
        match self.login() {
            Some(Login::Password { user, password }) => {
                after.extend([("user", user), ("password", password)])
            }
            Some(Login::Token(password)) => after.push(("password", password)),
            None => {}
        }
        if let Some(tls) = &self.connection.tls {
            // The text of a certificate is told from the name of a file by how it begins.
            let pem = |secret: &Secret| {
                secret
                    .expose()
                    .find("-----BEGIN")
                    .map(|at| secret.expose()[at..].to_owned())
            };
            let given = [
                ("sslrootcert", &tls.ca),
                ("sslcert", &tls.client_cert),
                ("sslkey", &tls.client_key),
            ];
            after.extend(
                given
                    .into_iter()
                    .filter_map(|(name, secret)| Some((name, pem(secret.as_ref()?)?))),
            );
            before.push(("sslmode", "verify-full".to_owned()));
        }
        Ok(ForwardDatabase::read(text, &before, &after)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_name_follows_sql_quoting_and_case_rules() {
        let read = |text| TableName::parse(text).map(|name| name.to_string()).ok();
        assert_eq!(read("App.Events").as_deref(), Some(r#""app"."events""#));
        assert_eq!(
            read(r#""a.B"."c""; --""#).as_deref(),
            Some(r#""a.B"."c""; --""#)
        );
        for wrong in [
            "",
            "a.",
            ".a",
            "a.b.c",
            "a b",
            "a-b",
            "a;",
            "\"a",
            "\"\"",
            "\"a\"b",
            "Hookgate.jobs",
        ] {
            assert_eq!(read(wrong), None, "{wrong}");
        }
    }
}
