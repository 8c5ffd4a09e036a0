//! Parses the address of a listener: an IP address or `localhost`, and a port.

use std::net::{AddrParseError, SocketAddr};

use serde::de::{self, Deserialize, Deserializer, Visitor};

/// `localhost` means 127.0.0.1. Other host names are rejected, because they may resolve differently on each machine.
pub fn parse(text: &str) -> Result<SocketAddr, AddrParseError> {
    match text.split_once(':') {
        Some((host, port)) if host.eq_ignore_ascii_case("localhost") => {
            format!("127.0.0.1:{port}").parse()
        }
        _ => text.parse(),
    }
}

/// An address that is deserialised with [`parse`].
pub(crate) struct Text(pub(crate) SocketAddr);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        input.deserialize_str(AddressVisitor)
    }
}

struct AddressVisitor;

impl Visitor<'_> for AddressVisitor {
    type Value = Text;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("socket address")
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Text, E> {
        parse(text).map(Text).map_err(E::custom)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use crate::{Mode, Settings};

    #[test]
    fn localhost_is_the_loopback_address() {
        let env = BTreeMap::from([(
            "HOOKGATE__SERVER__OPERATOR".to_owned(),
            "localhost:9001".to_owned(),
        )]);
        let settings =
            Settings::from_toml("[server]\ningest = 'localhost:9000'", &env, Mode::Dev).unwrap();
        assert_eq!(settings.server.ingest.to_string(), "127.0.0.1:9000");
        assert_eq!(settings.server.operator.to_string(), "127.0.0.1:9001");
    }
}
