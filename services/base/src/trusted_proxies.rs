// SPDX-License-Identifier: Apache-2.0
//! Determines the address of a caller behind load balancers, so that one caller's wrong passwords are not counted
//! against other callers.
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use axum::http::HeaderMap;
use ipnet::IpNet;
use odradek_security::parse_cidr;

/// An IP address, or a network such as `10.1.0.0/16`.
#[derive(Clone, Copy, Debug)]
pub struct Network(IpNet);

impl FromStr for Network {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let network = parse_cidr(text).or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from));
        network.map(Self).ok_or("expected an IP address, or a network such as 10.1.0.0/16")
    }
}

/// Each proxy appends the address of its peer to `X-Forwarded-For`. Only the entries that `trusted` ones wrote count.
pub(crate) fn caller_address(trusted: &[Network], mut address: IpAddr, headers: &HeaderMap) -> IpAddr {
    // As bytes, so that a caller cannot make the entries after its own unreadable.
    let lines = headers.get_all("x-forwarded-for").into_iter().rev();
    let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    while trusted.iter().any(|Network(network)| network.contains(&address))
        && let Some(entry) = entries.next().and_then(|entry| str::from_utf8(entry.trim_ascii()).ok())
        && let Ok(previous) = entry.parse::<IpAddr>().or_else(|_| entry.parse().map(|socket: SocketAddr| socket.ip()))
    {
        address = previous.to_canonical();
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_entries_of_trusted_proxies_count() {
        let trusted = ["10.1.0.0/16", "fd00::1"].map(|text| text.parse().unwrap());
        for (peer, lines, expected) in [
            ("10.2.0.1", "1.1.1.1", "10.2.0.1"),
            ("10.1.0.1", "6.6.6.6, 1.1.1.1", "1.1.1.1"),
            ("10.1.0.1", "\u{e9}, 1.1.1.1:5000", "1.1.1.1"),
            ("fd00::1", "6.6.6.6\n1.1.1.1, ::ffff:10.1.9.9", "1.1.1.1"),
            ("10.1.0.1", "6.6.6.6, unknown", "10.1.0.1"),
        ] {
            let mut headers = HeaderMap::new();
            for line in lines.lines() {
                headers.append("x-forwarded-for", line.as_bytes().try_into().unwrap());
            }
            assert_eq!(caller_address(&trusted, peer.parse().unwrap(), &headers).to_string(), expected, "{lines}");
        }
        assert!(["10.0.0.0/33", "10.0.0.0/", "host"].iter().all(|text| text.parse::<Network>().is_err()));
    }
}
