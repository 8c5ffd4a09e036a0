//! The registry of the kinds of destination. Each kind's file has the [`Rules`] by which a forward's settings are checked.

pub mod command;
pub mod http;
pub mod kafka;
pub mod nats;
pub mod rabbitmq;
pub mod redis;
pub mod sqs;
pub mod table;

use reqwest::Url;

use crate::Rules;

/// Declares [`KindId`] from one list, so that no kind can be missing from `ALL`.
macro_rules! registry {
    ($($kind:ident => $rules:path,)*) => {
        /// A kind of destination. `hookgate-destination` matches on it, so each kind must have a client there.
        #[derive(Debug, Clone, Copy)]
        pub enum KindId {
            $($kind,)*
        }

        impl KindId {
            /// Every kind, in the order in which messages list them.
            pub const ALL: &[Self] = &[$(Self::$kind,)*];

            pub fn rules(self) -> &'static Rules {
                match self {
                    $(Self::$kind => &$rules,)*
                }
            }
        }
    };
}

registry! {
    Http => http::RULES,
    Nats => nats::RULES,
    Command => command::RULES,
    Table => table::RULES,
    Sqs => sqs::RULES,
    Kafka => kafka::RULES,
    RabbitMq => rabbitmq::RULES,
    Redis => redis::RULES,
}

/// Parses a server of a broker, and gives it the usual port if it has none. Errors do not quote the text, which may be a
/// secret. The caller refuses a URL without a host, in its own words.
fn server(prefix: &str, text: &str, example: &str, port: fn(&Url) -> u16) -> Result<Url, String> {
    let mut url = Url::parse(text)
        .map_err(|error| format!("`{prefix}.to` is not a URL ({error}): write {example}"))?;
    crate::require_dotted_decimal(&format!("{prefix}.to"), text, &url)?;
    let _ = url.set_port(url.port().or(Some(port(&url))));
    Ok(url)
}

fn has_host(url: &Url) -> bool {
    url.host_str().is_some_and(|host| !host.is_empty())
}

/// Like [`server`], for a URL with a host and nothing after its port. `why` continues the error for any other.
fn bare_server(
    prefix: &str,
    text: &str,
    example: &str,
    port: fn(&Url) -> u16,
    why: &str,
) -> Result<Url, String> {
    let url = server(prefix, text, example, port)?;
    let is_bare = has_host(&url)
        && matches!(url.path(), "" | "/")
        && url.query().is_none()
        && url.fragment().is_none();
    if is_bare {
        Ok(url)
    } else {
        Err(format!("`{prefix}.to` {why}"))
    }
}
