//! Splits a connection string into its parameters, in both of libpq's forms. This module does no I/O.
//! <https://www.postgresql.org/docs/current/libpq-connect.html#LIBPQ-CONNSTRING>
//!
//! A password with an unescaped character spills into other parts of the string. So errors never quote the string, and
//! a URL whose password may have spilled is refused: its pieces could be displayed, logged or sent in a DNS query.

use percent_encoding::percent_decode_str;

use super::parameters::is_known;

const ESCAPE: &str = "in a user name or password write @ as %40, : as %3A, / as %2F, ? as %3F, # as %23 and % as %25";
/// <https://docs.sqlalchemy.org/en/20/dialects/postgresql.html>
const DRIVERS: [&str; 6] = [
    "psycopg",
    "psycopg_async",
    "psycopg2",
    "psycopg2cffi",
    "asyncpg",
    "pg8000",
];

/// The parameters of a connection string, in their order. The parts of a URL have the names of their keywords.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Written {
    pub(super) pairs: Vec<(String, String)>,
    pub(super) is_url: bool,
}

/// An error continues a sentence that begins with the option's name.
pub(super) fn split(text: &str) -> Result<Written, String> {
    let text = text.trim_start();
    let is_keyword = |word: &str| {
        !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    // SQLAlchemy's URLs name its driver. Any other suffix, such as `+ssl`, may ask for something.
    let is_postgres = |scheme: &str| {
        let scheme = scheme.to_ascii_lowercase();
        let plain = scheme
            .split_once('+')
            .filter(|(_, driver)| DRIVERS.contains(driver));
        matches!(
            plain.map_or(scheme.as_str(), |(plain, _)| plain),
            "postgres" | "postgresql"
        )
    };
    let written = match (text.split_once("://"), text.split_once('=')) {
        (Some((scheme, rest)), _) if is_postgres(scheme) => Written {
            pairs: url(rest.trim_end())?,
            is_url: true,
        },
        (_, Some((word, _))) if is_keyword(word.trim_end()) => Written {
            pairs: keywords(text)?,
            is_url: false,
        },
        (Some(_), _) => {
            return Err("is not a Postgres URL: write postgres:// in place of its scheme".into());
        }
        _ => {
            return Err(format!(
                "is not a Postgres URL: write postgres://user:password@host:5432/database, or `host=… dbname=…`; {ESCAPE}"
            ));
        }
    };
    if written
        .pairs
        .iter()
        .any(|(name, value)| name.contains('\0') || value.contains('\0'))
    {
        return Err("holds a NUL character (%00), which Postgres can't take: remove it".into());
    }
    Ok(written)
}

/// Reads `[user[:password]@][host[:port][,…]][/dbname][?name=value[&…]]`.
fn url(text: &str) -> Result<Vec<(String, String)>, String> {
    let (front, query) = text.split_once('?').unwrap_or((text, ""));
    let (authority, path) = front.split_once('/').unwrap_or((front, ""));
    let query = query
        .split('&')
        .filter(|pair| !pair.is_empty())
        .map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    // An `@` in the value of a known parameter, such as `user=me@tenant`, is no sign of a spilled password.
    let has_spilled = |(name, value): (&str, &str)| {
        (name.contains('@') || value.contains('@')) && !is_known(name)
    };
    if path.contains('@') || query.clone().any(has_spilled) {
        return Err(format!(
            "has an @ after its host, so its password probably contains an unescaped special character: {ESCAPE}"
        ));
    }
    let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
    let (user, password) = login.split_once(':').unwrap_or((login, ""));
    let (hosts, ports): (Vec<_>, Vec<_>) = hosts
        .split(',')
        .map(host_and_port)
        .collect::<Result<_, _>>()?;
    let hosts = hosts.join(",");
    let ports = ports.join(",");
    let dbname = path.trim_start_matches('/');
    let parts = [
        ("user", user),
        ("password", password),
        ("host", &hosts),
        ("port", &ports),
        ("dbname", dbname),
    ];
    let parts = parts.into_iter().filter(|(_, value)| !value.is_empty());
    let pair = |(name, value): (&str, &str)| {
        // For libpq, `+` is no space. But form encoders write `options=-c+name=value`, which can mean nothing else.
        let is_form = name == "options" && (value.starts_with("-c+") || value.contains("+-"));
        Ok((
            decode(name)?,
            if is_form {
                decode(&value.replace('+', " "))?
            } else {
                decode(value)?
            },
        ))
    };
    parts.chain(query).map(pair).collect()
}

fn host_and_port(text: &str) -> Result<(&str, &str), String> {
    let split = match text.strip_prefix('[') {
        Some(rest) => rest
            .split_once("]:")
            .or_else(|| Some((rest.strip_suffix(']')?, "")))
            .filter(|(ip, _)| !ip.is_empty()),
        None => Some(text.split_once(':').unwrap_or((text, ""))),
    };
    split.filter(|(_, port)| port.chars().all(|c| c.is_ascii_digit())).ok_or_else(|| {
        format!("has a host or port that can't be read: write host:5432, or [::1]:5432 for an IPv6 address; {ESCAPE}")
    })
}

/// A `%` without two hexadecimal digits stands for itself.
fn decode(text: &str) -> Result<String, String> {
    let decoded = percent_decode_str(text).decode_utf8();
    decoded
        .map(Into::into)
        .map_err(|_| format!("has a % sequence that is not UTF-8 text: {ESCAPE}"))
}

/// Reads `name=value name = 'a value'`. In a value, a backslash takes the next character literally.
fn keywords(text: &str) -> Result<Vec<(String, String)>, String> {
    const QUOTE: &str =
        "put a value with spaces in single quotes, and write ' as \\' and \\ as \\\\";
    let mut pairs = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let pair = rest
            .split_once('=')
            .map(|(name, value)| (name.trim_ascii_end(), value.trim_ascii_start()));
        let Some((name, value)) =
            pair.filter(|(name, _)| !name.contains(|c: char| c.is_ascii_whitespace()))
        else {
            return Err(format!("has a word without `=` after it: {QUOTE}"));
        };
        let quoted = value.strip_prefix('\'');
        let mut characters = quoted.unwrap_or(value).chars();
        let mut value = String::new();
        loop {
            match (characters.next(), quoted) {
                (Some('\\'), _) => value.extend(characters.next()),
                (Some('\''), Some(_)) | (None, None) => break,
                (Some(c), None) if c.is_ascii_whitespace() => break,
                (Some(c), _) => value.push(c),
                (None, Some(_)) => return Err(format!("has a quote that is not closed: {QUOTE}")),
            }
        }
        pairs.push((name.to_owned(), value));
        rest = characters.as_str().trim_ascii_start();
    }
    Ok(pairs)
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn both_forms_are_split_as_libpq_splits_them() {
        for (text, expected) in [
            ("postgresql://", ""),
            ("postgresql+psycopg2://u@h/d", "user=u|host=h|dbname=d"),
            (
                "postgres://u:p%40@h:1/d%2Fb",
                "user=u|password=p@|host=h|port=1|dbname=d/b",
            ),
            (
                "postgres://u:a#b@c+50%@h",
                "user=u|password=a#b@c+50%|host=h",
            ),
            (
                "postgres://[::1]:1,h,[fe80::1%25eth0]/d",
                "host=::1,h,fe80::1%eth0|port=1,,|dbname=d",
            ),
            (
                "postgres://u:p@/d?host=/cloudsql/a:b:c",
                "user=u|password=p|dbname=d|host=/cloudsql/a:b:c",
            ),
            (
                "postgres://%2Frun:5?user=me@tenant&password=a+b&",
                "host=/run|port=5|user=me@tenant|password=a+b",
            ),
            (
                "postgres://?options=-c+a=b&options=-c%20a%3D+1",
                "options=-c a=b|options=-c a=+1",
            ),
            (
                " host = h\tpassword='a \\'b'user=c\\ d dbname=",
                "host=h|password=a 'b|user=c d|dbname=",
            ),
            ("password=a://b", "password=a://b"),
        ] {
            let pairs = split(text)
                .unwrap()
                .pairs
                .into_iter()
                .map(|(name, value)| format!("{name}={value}"));
            assert_eq!(pairs.collect::<Vec<_>>().join("|"), expected, "{text}");
        }
        for text in [
            "db",
            "jdbc:postgresql://h/d?a=b",
            "postgres://::1/d",
            "postgres://[::1/d",
            "host='h",
            "host=h d",
        ] {
            assert!(split(text).is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(5432), ..ProptestConfig::default() })]

        #[test]
        fn any_values_come_back_from_both_forms(values in prop::array::uniform4("[ -~äж\t]{1,12}")) {
            let names = ["user", "password", "sslcert", "options"];
            let pairs: Vec<_> = names.map(String::from).into_iter().zip(values.clone()).collect();
            let [a, b, c, d] = values.clone().map(|value| utf8_percent_encode(&value, NON_ALPHANUMERIC).to_string());
            prop_assert_eq!(&split(&format!("postgres://{a}:{b}@?sslcert={c}&options={d}")).unwrap().pairs, &pairs);
            let [a, b, c, d] = values.map(|value| value.replace('\\', "\\\\").replace('\'', "\\'"));
            let keywords = format!("user='{a}' password = '{b}'\nsslcert='{c}' options='{d}'");
            prop_assert_eq!(split(&keywords).unwrap().pairs, pairs);
        }

        #[test]
        fn unescaped_password_is_parsed_or_rejected_without_being_printed(password in "(MARK|[@:/?#&=,%\\[\\]1 ä]){1,8}") {
            match split(&format!("postgres://app:{password}@db/app")) {
                Ok(Written { pairs, .. }) => {
                    let others: Vec<_> = pairs.iter().filter(|(name, _)| name != "password").map(|(_, value)| value).collect();
                    prop_assert_eq!(others, ["app", "db", "app"]);
                }
                Err(refusal) => prop_assert!(!refusal.contains("MARK")),
            }
        }

        #[test]
        fn connection_string_parser_never_panics(text in "(postgres://|host=)?[ -~ä]{0,30}") {
            let _ = split(&text);
        }
    }
}
