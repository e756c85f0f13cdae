// SPDX-License-Identifier: Apache-2.0
//! Parses IP networks in CIDR notation (RFC 4632), for the hosts of ACLs and for trusted proxies.

use ipnet::IpNet;

/// Parses a network such as `10.1.0.0/16`. The address may have bits set after the prefix. Returns `None` for any other
/// text, including an address without a prefix length.
///
/// Use this instead of `IpNet::from_str`, which rejects prefix lengths such as `016` and `+16`. A stored ACL may contain
/// those, and must keep denying access to its network.
pub fn parse_cidr(text: &str) -> Option<IpNet> {
    let (address, prefix_length) = text.split_once('/')?;
    IpNet::new(address.parse().ok()?, prefix_length.parse().ok()?).ok()
}
