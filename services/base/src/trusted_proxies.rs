// SPDX-License-Identifier: Apache-2.0
//! Determines the address of a caller behind load balancers, so that one caller's wrong passwords are not counted
//! against other callers.
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use axum::http::HeaderMap;

/// An IP address, or a network such as `10.1.0.0/16`.
#[derive(Clone, Copy, Debug)]
pub struct Network {
    address: IpAddr,
    /// The bits after the prefix.
    host_bits: u32,
}

impl Network {
    fn contains(self, address: IpAddr) -> bool {
        let difference = match (self.address, address) {
            (IpAddr::V4(own), IpAddr::V4(other)) => u128::from(own.to_bits() ^ other.to_bits()),
            (IpAddr::V6(own), IpAddr::V6(other)) => own.to_bits() ^ other.to_bits(),
            _ => return false,
        };
        difference.checked_shr(self.host_bits).unwrap_or(0) == 0
    }
}

impl FromStr for Network {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let expected = "expected an IP address, or a network such as 10.1.0.0/16";
        let (address, prefix) = text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        let address: IpAddr = address.parse().map_err(|_| expected)?;
        let bits: u32 = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Ok(bits), str::parse).map_err(|_| expected)?;
        Ok(Self { address, host_bits: bits.checked_sub(prefix).ok_or(expected)? })
    }
}

/// Each proxy appends the address of its peer to `X-Forwarded-For`. Only the entries that `trusted` ones wrote count.
pub(crate) fn caller_address(trusted: &[Network], mut address: IpAddr, headers: &HeaderMap) -> IpAddr {
    // As bytes, so that a caller cannot make the entries after its own unreadable.
    let lines = headers.get_all("x-forwarded-for").into_iter().rev();
    let mut entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
    while trusted.iter().any(|network| network.contains(address))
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
