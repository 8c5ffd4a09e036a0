//! Classifies IP addresses. This module does no I/O.
//!
//! Based on the registries of special addresses, <https://www.iana.org/assignments/iana-ipv4-special-registry> and
//! <https://www.iana.org/assignments/iana-ipv6-special-registry>, and on the metadata addresses of clouds.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The kind of host that an address belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum HostKind {
    /// Any host on the internet.
    Public,
    /// This machine or a private network.
    Private,
    /// An address that no webhook should be sent to, and the reason.
    Special(&'static str),
}

const METADATA: HostKind = HostKind::Special("where cloud metadata services expose credentials");
const NOBODY: HostKind =
    HostKind::Special("which is not a valid destination address; this machine is 127.0.0.1");
const RESERVED: HostKind = HostKind::Special("which is a reserved address");
const WRAPPED: HostKind =
    HostKind::Special("an IPv4 address embedded in IPv6; write the IPv4 address itself");

impl HostKind {
    pub(super) fn classify(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(v4) => Self::classify_v4(v4),
            IpAddr::V6(v6) => Self::classify_v6(v6),
        }
    }

    fn classify_v4(address: Ipv4Addr) -> Self {
        match address.octets() {
            [0, ..] => NOBODY,
            // The whole link-local range, plus Alibaba's and Azure's metadata addresses, which are outside that range.
            [169, 254, ..] | [100, 100, 100, 200] | [168, 63, 129, 16] => METADATA,
            // 100.64.0.0/10 is reserved for carrier-grade NAT. Tailscale and some clusters also use this range.
            [10 | 127, ..] | [172, 16..=31, ..] | [192, 168, ..] | [100, 64..=127, ..] => {
                Self::Private
            }
            [192, 0, 0 | 2, _]
            | [192, 88, 99, _]
            | [198, 18 | 19, ..]
            | [198, 51, 100, _]
            | [203, 0, 113, _] => RESERVED,
            [224..=255, ..] => RESERVED,
            _ => Self::Public,
        }
    }

    fn classify_v6(address: Ipv6Addr) -> Self {
        match address.segments() {
            [0, 0, 0, 0, 0, 0, 0, 0] => NOBODY,
            [0, 0, 0, 0, 0, 0, 0, 1] => Self::Private,
            // A NAT64 address, which has an IPv4 address in its last 32 bits. IPv6-only networks reach every IPv4-only
            // host through such an address (DNS64). So treat it as public if the IPv4 address is public.
            [0x64, 0xff9b, 0, 0, 0, 0, high, low] => {
                let [[a, b], [c, d]] = [high.to_be_bytes(), low.to_be_bytes()];
                let leads_to = Self::classify_v4(Ipv4Addr::new(a, b, c, d));
                if leads_to == Self::Public {
                    leads_to
                } else {
                    WRAPPED
                }
            }
            // IPv4-mapped, IPv4-compatible, Teredo, 6to4, and local NAT64 addresses.
            [0, 0, 0, 0, 0, 0 | 0xffff, ..] | [0, 0, 0, 0, 0xffff, 0, ..] => WRAPPED,
            [0x2001, 0, ..] | [0x2002, ..] | [0x64, 0xff9b, ..] => WRAPPED,
            // Link-local, and the metadata addresses of Amazon, Google and Scaleway.
            [0xfe80..=0xfebf, ..]
            | [0xfd00, 0xec2, ..]
            | [0xfd20, 0xce, ..]
            | [0xfd00, 0x42, 0, ..] => METADATA,
            [0xfc00..=0xfdff, ..] => Self::Private,
            [0x2001, 1..=0x1ff | 0xdb8, ..] | [0x3fff, 0..=0xfff, ..] => RESERVED,
            [0x2000..=0x3fff, ..] => Self::Public,
            _ => RESERVED,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn are(place: HostKind, addresses: &[&str]) {
        for address in addresses {
            assert_eq!(
                HostKind::classify(address.parse().unwrap()),
                place,
                "{address}"
            );
        }
    }

    #[test]
    fn internet_routable_addresses_are_public() {
        are(
            HostKind::Public,
            &[
                "1.1.1.1",
                "52.94.5.1",
                "100.128.0.1",
                "172.32.0.1",
                "198.20.0.1",
                "2606:4700::1111",
                "2600:1f18::1",
            ],
        );
        are(HostKind::Public, &["64:ff9b::1.1.1.1"]);
    }

    #[test]
    fn loopback_and_local_network_addresses_are_private() {
        are(
            HostKind::Private,
            &[
                "127.0.0.1",
                "127.9.9.9",
                "10.1.2.3",
                "100.64.0.1",
                "172.16.0.1",
                "192.168.0.1",
                "::1",
                "fc00::1",
                "fd12::1",
            ],
        );
    }

    #[test]
    fn metadata_unspecified_wrapped_and_reserved_addresses_are_special() {
        are(
            METADATA,
            &[
                "169.254.169.254",
                "169.254.170.2",
                "100.100.100.200",
                "168.63.129.16",
                "fd00:ec2::254",
                "fd20:ce::254",
                "fe80::1",
            ],
        );
        are(NOBODY, &["0.0.0.0", "0.1.2.3", "::"]);
        are(
            WRAPPED,
            &[
                "::ffff:10.0.0.1",
                "::ffff:127.0.0.1",
                "::ffff:1.1.1.1",
                "::10.0.0.1",
                "::ffff:0:127.0.0.1",
                "64:ff9b::10.0.0.1",
            ],
        );
        are(
            WRAPPED,
            &[
                "64:ff9b::169.254.169.254",
                "64:ff9b:1::1",
                "2001::1",
                "2002:a00:1::",
            ],
        );
        are(
            RESERVED,
            &[
                "192.0.0.1",
                "192.0.2.1",
                "192.88.99.1",
                "198.18.0.1",
                "198.51.100.1",
                "203.0.113.1",
                "224.0.0.1",
                "240.0.0.1",
            ],
        );
        are(
            RESERVED,
            &[
                "255.255.255.255",
                "100::1",
                "2001:db8::1",
                "3fff::1",
                "fec0::1",
                "ff02::1",
                "4000::1",
            ],
        );
    }
}
