// SPDX-License-Identifier: Apache-2.0
//! Groups connections into flows, by principal or else by address. The connections of a flow share one part of each
//! limited resource: memory for requests, threads and turns.
//!
//! The term comes from Kubernetes' API Priority and Fairness.
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};

use odradek_model::{AllowanceHolder, Principal};

/// The connections of a principal, or those from an address whose clients have not authenticated themselves.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Flow {
    /// An authenticated client. All its connections count together, wherever they come from.
    Principal(Principal),
    /// An IPv4 address or an IPv6 network of 64 bits, since a host has all addresses of its network.
    Address(IpAddr),
}

impl Flow {
    /// The flow of a client at an address.
    pub fn new(principal: Option<&Principal>, address: IpAddr) -> Self {
        match (principal, address) {
            (Some(principal), _) => Self::Principal(principal.clone()),
            (None, IpAddr::V4(_)) => Self::Address(address),
            (None, IpAddr::V6(address)) => {
                let network = address.to_bits() & (u128::MAX << 64);
                Self::Address(Ipv6Addr::from_bits(network).into())
            }
        }
    }
}

impl AllowanceHolder for Flow {}

impl fmt::Display for Flow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Principal(principal) => principal.fmt(f),
            Self::Address(address) => address.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_counts_until_the_client_is_authenticated() {
        let flow = |address: &str| Flow::new(None, address.parse().unwrap());
        assert_ne!(flow("10.0.0.1"), flow("10.0.0.2"));
        assert_eq!(flow("fd00::1:2:3:4"), flow("fd00::5:6:7:8"));
        assert_ne!(flow("fd00:0:0:1::1"), flow("fd00:0:0:2::1"));
        let alice = Principal::user("alice".to_owned());
        let authenticated = |address: &str| Flow::new(Some(&alice), address.parse().unwrap());
        assert_eq!(authenticated("10.0.0.1"), authenticated("10.0.0.2"));
    }
}
