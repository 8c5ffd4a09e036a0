//! Decides which addresses hookgate may connect to.
//!
//! Promise: hookgate connects only to addresses that it has checked. A host name is resolved once per connection, and
//! the client receives only the allowed addresses. An attacker therefore gains nothing by changing the DNS record after
//! the check (DNS rebinding).

mod dns_changes;
mod host_kind;
pub(crate) mod network;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

pub use dns_changes::{RECHECK, Renewable, is_address};
use host_kind::HostKind;
pub use network::Network;

/// The party that controls which IP address a destination resolves to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Controller {
    /// The operator: the destination is an IP literal, or a name that exists only in the operator's network.
    Operator,
    /// The owner of the domain name.
    Owner,
}

impl Controller {
    /// Decides who controls a host name's address. The operator controls names without a dot, and names reserved for
    /// private networks (RFC 6761, 6762, 8375, and `.internal`). The operator also controls names under `.svc`, which
    /// is not a public domain but is used for services in clusters.
    fn from_name(name: &str) -> Self {
        let name = name.trim_end_matches('.').to_ascii_lowercase();
        let is_own = match name.rsplit_once('.') {
            None => true,
            Some((rest, last)) => {
                matches!(last, "localhost" | "local" | "internal" | "test" | "svc")
                    || last == "arpa" && rest.rsplit('.').next() == Some("home")
            }
        };
        if is_own { Self::Operator } else { Self::Owner }
    }
}

/// Whether a URL's host can be on the internet. A name is not resolved.
pub fn is_public(host: &str) -> bool {
    match host.trim_matches(['[', ']']).parse() {
        Ok(address) => HostKind::classify(address) == HostKind::Public,
        Err(_) => Controller::from_name(host) == Controller::Owner,
    }
}

/// A destination's address is not allowed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "leads to {address}, {what}: if that is right, add \"{address}\" or its network to `outbound.allow`"
)]
pub struct Unexpected {
    address: IpAddr,
    what: &'static str,
}

/// Checks whether hookgate may connect to `address`, given who controls the destination (`controller`). `allow` is the
/// operator's list of additional networks.
pub fn check_address(
    controller: Controller,
    address: IpAddr,
    allow: &[Network],
) -> Result<(), Unexpected> {
    let what = match (HostKind::classify(address), controller) {
        (HostKind::Public, _) | (HostKind::Private, Controller::Operator) => return Ok(()),
        (HostKind::Private, Controller::Owner) => "an address of a private network",
        (HostKind::Special(what), _) => what,
    };
    if allow.iter().any(|network| network.contains(address)) {
        Ok(())
    } else {
        Err(Unexpected { address, what })
    }
}

/// Replaces the system's name resolution in tests.
#[derive(Clone)]
pub struct Names {
    pub lead: Arc<LookupFn>,
    /// Replaces [`RECHECK`].
    pub recheck: Duration,
}

pub type LookupFn = dyn Fn(&str) -> Vec<IpAddr> + Send + Sync;

/// Resolves names as the system does, and leaves out addresses that are not allowed.
#[derive(Debug, Clone)]
pub struct Resolver {
    controller: fn(&str) -> Controller,
    allow: Arc<[Network]>,
    names: Option<Names>,
    /// Where every name leads in a test, whatever the rules say.
    always: Option<SocketAddr>,
}

impl Resolver {
    /// Creates a resolver for destinations that the operator configured.
    pub fn for_operator_urls(allow: &[Network], names: Option<Names>) -> Self {
        Self {
            controller: Controller::from_name,
            allow: allow.into(),
            names,
            always: None,
        }
    }

    /// Creates a resolver for outgoing requests that a webhook's sender can trigger, such as key fetches. The resolver
    /// allows only public addresses.
    pub fn for_untrusted_urls() -> Self {
        Self {
            controller: |_| Controller::Owner,
            ..Self::for_operator_urls(&[], None)
        }
    }

    /// Creates a resolver that refuses nothing: for what a user types after a command, and for metadata services.
    pub fn unrestricted() -> Self {
        let everybody: Vec<Network> = ["0.0.0.0/0", "::/0"]
            .iter()
            .filter_map(|all| all.parse().ok())
            .collect();
        Self::for_operator_urls(&everybody, None)
    }

    /// Creates a resolver for tests, which leads every name to one address and port.
    pub fn always(at: SocketAddr) -> Self {
        Self {
            always: Some(at),
            ..Self::for_untrusted_urls()
        }
    }

    /// Also lets any name lead to a private address, as those of AWS's services do behind a VPC endpoint.
    pub fn with_private(&self) -> Self {
        Self {
            controller: |_| Controller::Operator,
            ..self.clone()
        }
    }

    /// The resolver for a proxy. The operator has named it, whoever has chosen the address behind it.
    pub fn for_proxy(&self, allow: &[Network]) -> Self {
        Self::for_operator_urls(allow, self.names.clone())
    }

    async fn look_up(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        match &self.names {
            None => Ok(tokio::net::lookup_host((name, 0)).await?.collect()),
            Some(names) => Ok((names.lead)(name)
                .into_iter()
                .map(|address| (address, 0).into())
                .collect()),
        }
    }

    /// Like [`Self::resolve_allowed`], for the host of a URL, which may be an address itself.
    pub async fn resolve_host(
        &self,
        host: &str,
    ) -> Result<Vec<IpAddr>, Box<dyn std::error::Error + Send + Sync>> {
        match host.trim_matches(['[', ']']).parse() {
            Ok(address) => Ok(check_address(Controller::Operator, address, &self.allow)
                .map(|()| vec![address])?),
            Err(_) => Ok(self
                .resolve_allowed(host)
                .await?
                .iter()
                .map(SocketAddr::ip)
                .collect()),
        }
    }

    /// Resolves a name and returns its allowed addresses. If all are refused, the error describes the last refused
    /// address.
    pub async fn resolve_allowed(
        &self,
        name: &str,
    ) -> Result<Vec<SocketAddr>, Box<dyn std::error::Error + Send + Sync>> {
        if let Some(at) = self.always {
            return Ok(vec![at]);
        }
        let mut why: Box<dyn std::error::Error + Send + Sync> = "the name has no address".into();
        let mut right = Vec::new();
        for address in self.look_up(name).await? {
            match check_address((self.controller)(name), address.ip(), &self.allow) {
                Ok(()) => right.push(address),
                Err(unexpected) => why = unexpected.into(),
            }
        }
        if right.is_empty() {
            Err(why)
        } else {
            Ok(right)
        }
    }
}

impl fmt::Debug for Names {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Names")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_internal_host_names_count_as_operator_controlled() {
        for own in [
            "localhost",
            "app",
            "APP.",
            "x.localhost",
            "ledger.internal",
            "app.ns.svc.cluster.local",
            "app.ns.svc",
            "shop.test",
            "nas.home.arpa",
        ] {
            assert_eq!(Controller::from_name(own), Controller::Operator, "{own}");
        }
        for anybodys in [
            "example.com",
            "localhost.example.com",
            "internal.com",
            "home.arpa.com",
            "arpa.net",
            "x.arpa",
            "test.com",
            "app.lan",
        ] {
            assert_eq!(
                Controller::from_name(anybodys),
                Controller::Owner,
                "{anybodys}"
            );
        }
    }

    #[test]
    fn private_addresses_need_an_operator_host_and_special_ones_the_allow_list() {
        let list = [
            "10.0.0.0/8".parse().unwrap(),
            "169.254.169.254".parse().unwrap(),
        ];
        // The three booleans say whether the address is allowed for `Controller::Operator`, for `Controller::Owner`,
        // and for `Controller::Owner` with an allow list.
        let table = [
            ("1.1.1.1", [true, true, true]),
            ("10.1.2.3", [true, false, true]),
            ("127.0.0.1", [true, false, false]),
            ("169.254.169.254", [false, false, true]),
            ("169.254.169.253", [false, false, false]),
            ("::ffff:10.1.2.3", [false, false, true]),
            ("0.0.0.0", [false, false, false]),
        ];
        for (address, expected) in table {
            let right = |controller, allow: &[Network]| {
                check_address(controller, address.parse().unwrap(), allow).is_ok()
            };
            let found = [
                right(Controller::Operator, &[]),
                right(Controller::Owner, &[]),
                right(Controller::Owner, &list),
            ];
            assert_eq!(found, expected, "{address}");
        }
    }

    #[tokio::test]
    async fn resolver_drops_private_addresses_of_public_host_names() {
        let names = Names {
            lead: Arc::new(|_| vec!["10.0.0.1".parse().unwrap(), "1.1.1.1".parse().unwrap()]),
            recheck: RECHECK,
        };
        let resolver = Resolver::for_operator_urls(&[], Some(names));
        assert_eq!(
            resolver.resolve_allowed("example.com").await.unwrap(),
            ["1.1.1.1:0".parse().unwrap()]
        );
        assert_eq!(
            resolver
                .resolve_allowed("app.internal")
                .await
                .unwrap()
                .len(),
            2
        );
    }
}
