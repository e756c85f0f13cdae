// SPDX-License-Identifier: Apache-2.0
//! The host that an ACL applies to: one address, a network in CIDR notation, or all hosts.

use std::net::IpAddr;

use super::WILDCARD;
use crate::cidr::parse_cidr;

/// Whether the host of an ACL covers the client's address. Kafka compares an address as text, so that it finds an IPv6
/// address only in Java's notation; here each notation is found.
pub(super) fn covers(host: &str, client: IpAddr) -> bool {
    if host == WILDCARD {
        return true;
    }
    // A listener for IPv6 may see IPv4 clients as ::ffff:a.b.c.d.
    let client = client.to_canonical();
    match parse_cidr(host) {
        Some(network) => network.contains(&client),
        None => host.parse::<IpAddr>().is_ok_and(|address| address.to_canonical() == client),
    }
}

/// Whether the text is a host, a host name included: Kafka accepts names, although they match no client.
pub(super) fn is_valid(host: &str) -> bool {
    !host.is_empty() && (!host.contains('/') || parse_cidr(host).is_some())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_addresses_networks_or_all() {
        for (host, client, expected) in [
            ("*", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "::ffff:10.0.0.1", true),
            ("10.0.0.1", "10.0.0.10", false),
            ("::1", "::1", true),
            ("0:0:0:0:0:0:0:1", "::1", true),
            ("10.1.2.3/16", "10.1.255.0", true),
            ("10.1.0.0/16", "10.2.0.0", false),
            ("10.1.0.0/32", "10.1.0.1", false),
            ("0.0.0.0/0", "192.168.0.1", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/32", "2001:db8:1::1", true),
            ("::/0", "2001:db8::1", true),
            ("2001:db8::/127", "2001:db8::2", false),
            ("10.1.0.0/016", "10.1.0.1", true),
            ("10.1.0.0/+16", "10.1.0.1", true),
            ("10.1.0.0/16", "::ffff:10.1.0.1", true),
            ("::ffff:10.0.0.1", "10.0.0.1", true),
            ("::ffff:10.1.0.0/112", "::ffff:10.1.0.1", false),
            ("::/0", "10.0.0.1", false),
            ("localhost", "127.0.0.1", false),
        ] {
            let client = client.parse().expect("an address");
            assert_eq!(covers(host, client), expected, "{host} {client}");
            assert!(is_valid(host), "{host}");
        }
        for invalid in ["", "10.0.0.0/33", "10.0.0.0/", "host/8", "::/129", "10.0.0.0/-1", "010.0.0.0/8"] {
            assert!(!is_valid(invalid), "{invalid}");
            assert!(!covers(invalid, "10.0.0.1".parse().expect("an address")), "{invalid}");
        }
    }
}
