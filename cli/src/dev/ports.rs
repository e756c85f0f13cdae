// SPDX-License-Identifier: Apache-2.0
//! Binds the ports of all brokers of a dev cluster before any broker starts, so that the brokers know each other's
//! ports.
use std::hash::{BuildHasher as _, RandomState};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::str::FromStr;

use anyhow::{Context as _, bail};

use super::reserved_port::ReservedPort;

/// Range of free ports. It is below the ephemeral ports, since an outgoing connection could take the port of a
/// stopped broker on systems where [`ReservedPort`] has no effect.
const FREE_PORTS: std::ops::Range<u16> = 20_000..32_000;
/// Number of random ports to try. If half of the range is in use, all attempts fail once in 2^100 times.
const MAX_ATTEMPTS: u32 = 100;
/// Maximum length of a host name (RFC 1035).
pub(super) const MAX_HOST_BYTES: usize = 253;

/// The value of `--listen`: an IP address or `localhost`, and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ListenAddress {
    /// `localhost` has two, since some clients resolve it to ::1 and others to 127.0.0.1.
    ips: Vec<IpAddr>,
    port: u16,
}

impl ListenAddress {
    /// 127.0.0.1 and ::1.
    pub(super) fn localhost(port: u16) -> Self {
        Self { ips: vec![Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()], port }
    }

    /// The port; 0 for free ones.
    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// The same IP addresses with another port.
    pub(super) fn with_port(&self, port: u16) -> Self {
        Self { ips: self.ips.clone(), port }
    }

    /// Whether it stands for all addresses of the machine.
    pub(super) fn is_unspecified(&self) -> bool {
        self.ips.iter().any(IpAddr::is_unspecified)
    }

    /// The names and addresses by which clients on this machine may reach it.
    pub(super) fn hosts(&self) -> impl Iterator<Item = String> {
        let local = [Ipv4Addr::LOCALHOST.to_string(), Ipv6Addr::LOCALHOST.to_string(), "localhost".to_owned()];
        self.ips.iter().filter(|ip| !ip.is_unspecified() && !ip.is_loopback()).map(IpAddr::to_string).chain(local)
    }
}

impl From<SocketAddr> for ListenAddress {
    fn from(address: SocketAddr) -> Self {
        Self { ips: vec![address.ip()], port: address.port() }
    }
}

impl FromStr for ListenAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || "expected IP:PORT or localhost:PORT".to_owned();
        let Some(port) = text.strip_prefix("localhost:") else {
            return text.parse::<SocketAddr>().map(Self::from).map_err(|_| expected());
        };
        port.parse().map(Self::localhost).map_err(|_| expected())
    }
}

/// The value of `--extra-listener`.
#[derive(Debug, Clone)]
pub(super) struct ExtraListener {
    /// The advertised host.
    pub(super) host: String,
    /// The port of the first broker; 0 for free ones.
    pub(super) port: u16,
}

impl FromStr for ExtraListener {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || "expected HOST:PORT, such as kafka:19092".to_owned();
        let (host, port) = text.rsplit_once(':').ok_or_else(expected)?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        if !(1..=MAX_HOST_BYTES).contains(&host.len()) {
            return Err(expected());
        }
        Ok(Self { host: host.to_owned(), port: port.parse().map_err(|_| expected())? })
    }
}

/// The sockets of a listener, all with the same port, and their addresses.
#[derive(Debug)]
pub(super) struct Bound(pub(super) Vec<(ReservedPort, TcpListener)>);

impl Bound {
    /// The first address.
    pub(super) fn address(&self) -> SocketAddr {
        self.0[0].0.address
    }

    /// All addresses.
    pub(super) fn addresses(&self) -> Vec<SocketAddr> {
        self.0.iter().map(|(port, _)| port.address).collect()
    }
}

/// Binds a listener to this port, or to a random free one if the port is in use, or if it or that of
/// `listen` is 0.
pub(super) async fn bind_preferably(listen: &ListenAddress, port: u16) -> anyhow::Result<Bound> {
    if listen.port != 0
        && port != 0
        && let Ok(bound) = bind_port(&listen.ips, port).await
    {
        return Ok(bound);
    }
    bind_free(&listen.ips).await
}

/// Binds `count` listeners to consecutive ports from `first` on, or each to a random free port if that is port 0.
pub(super) async fn bind(first: &ListenAddress, count: u16) -> anyhow::Result<Vec<Bound>> {
    let mut bound = Vec::new();
    for port in consecutive(first.port, count)? {
        bound.push(if port == 0 { bind_free(&first.ips).await? } else { bind_port(&first.ips, port).await? });
    }
    Ok(bound)
}

fn consecutive(first: u16, count: u16) -> anyhow::Result<Vec<u16>> {
    let port = |i: u16| if first == 0 { Some(0) } else { first.checked_add(i) };
    (0..count)
        .map(|i| port(i).with_context(|| format!("there are no {count} consecutive ports from {first} on")))
        .collect()
}

async fn bind_port(ips: &[IpAddr], port: u16) -> anyhow::Result<Bound> {
    let mut bound = Vec::new();
    for ip in ips {
        let address = SocketAddr::new(*ip, port);
        match ReservedPort::bind(address).await {
            Ok(socket) => bound.push(socket),
            // The machine has no IPv6, so `localhost` is 127.0.0.1 only.
            Err(error) if !bound.is_empty() && error.kind() != ErrorKind::AddrInUse => {}
            Err(error) => return Err(error).with_context(|| format!("cannot listen on {address}")),
        }
    }
    Ok(Bound(bound))
}

async fn bind_free(ips: &[IpAddr]) -> anyhow::Result<Bound> {
    let random = RandomState::new();
    let span = u64::from(FREE_PORTS.end - FREE_PORTS.start);
    for attempt in 0..MAX_ATTEMPTS {
        let port = FREE_PORTS.start + u16::try_from(random.hash_one(attempt) % span)?;
        match bind_port(ips, port).await {
            Ok(bound) => return Ok(bound),
            // Other errors, such as an address that is not local, apply to all ports.
            Err(error) if is_in_use(&error) => {}
            Err(error) => return Err(error),
        }
    }
    bail!("cannot find a free port for {ips:?}: tried {MAX_ATTEMPTS} random ports of {FREE_PORTS:?}")
}

fn is_in_use(error: &anyhow::Error) -> bool {
    error.downcast_ref::<std::io::Error>().is_some_and(|error| error.kind() == ErrorKind::AddrInUse)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_consecutive_or_free() {
        assert_eq!(consecutive(9092, 3).unwrap(), [9092, 9093, 9094]);
        assert_eq!(consecutive(0, 2).unwrap(), [0, 0]);
        assert_eq!(consecutive(65_534, 2).unwrap(), [65_534, 65_535]);
        assert!(consecutive(65_534, 3).unwrap_err().to_string().contains("65534"));
    }

    #[tokio::test]
    async fn free_ports_are_unique_and_below_the_ephemeral_ports() {
        let bound = bind(&"127.0.0.1:0".parse().unwrap(), 5).await.unwrap();
        let ports: std::collections::BTreeSet<u16> = bound.iter().map(|one| one.address().port()).collect();
        assert_eq!(ports.len(), 5);
        assert!(ports.iter().all(|port| FREE_PORTS.contains(port)), "{ports:?}");
        let taken = bind(&bound[0].address().into(), 1).await.unwrap_err();
        assert!(format!("{taken:#}").contains(&bound[0].address().to_string()), "{taken:#}");
    }

    #[tokio::test]
    async fn localhost_is_bound_for_ipv4_and_for_ipv6_if_the_machine_has_it() {
        let has_ipv6 = TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
        let bound = bind(&"localhost:0".parse().unwrap(), 1).await.unwrap().remove(0);
        let port = bound.address().port();
        let mut expected = vec![SocketAddr::from((Ipv4Addr::LOCALHOST, port))];
        expected.extend(has_ipv6.then_some(SocketAddr::from((Ipv6Addr::LOCALHOST, port))));
        assert_eq!(bound.addresses(), expected);
        // 192.0.2.1 is no address of this machine, like ::1 on a machine without IPv6.
        let absent = [Ipv4Addr::LOCALHOST, Ipv4Addr::new(192, 0, 2, 1)].map(IpAddr::from);
        assert_eq!(bind_free(&absent).await.unwrap().0.len(), 1);
        for invalid in ["localhost", "localhost:x", "example.com:9092", "9092"] {
            assert!(invalid.parse::<ListenAddress>().unwrap_err().contains("localhost:PORT"), "{invalid}");
        }
    }
}
