// SPDX-License-Identifier: Apache-2.0
//! Thousands of connections that a client without an account keeps open. Those that the broker closes are replaced.

use super::{Attack, COUNTERS, Counters, Start};
use crate::accounts::Endpoints;
use crate::connection::connect;
use anyhow::{Result, bail};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustls::ClientConnection;
use rustls::pki_types::ServerName;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Timeout for a connection. The kernel refuses none on the loopback address unless the broker stops accepting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for the first connections. Then the attack counts as started, with those that there are.
const FILL_TIME: Duration = Duration::from_secs(10);
/// Closed connections are replaced in this interval ...
const ROUND: Duration = Duration::from_millis(50);
/// ... but at most this number of them, which is 4,000 a second.
const REPLACED_IN_A_ROUND: usize = 200;

/// What is sent on each connection, and when it is closed.
struct Plan {
    addresses: Vec<SocketAddr>,
    connections: usize,
    first_bytes: Vec<u8>,
    /// Whether to replace a connection as soon as the broker has responded.
    ends_with_response: bool,
}

impl Plan {
    fn new(attack: &Attack, endpoints: &Endpoints) -> Result<Self> {
        let plan = |address, connections, first_bytes: &[u8]| Self {
            addresses: vec![address],
            connections,
            first_bytes: first_bytes.to_vec(),
            ends_with_response: false,
        };
        Ok(match attack {
            // A broker accepts at most half as many connections as it may open files, usually fewer than 20,000.
            Attack::IdleConnections => plan(endpoints.scram, 12_000, &[]),
            Attack::TlsHandshakes => {
                let name = ServerName::from(endpoints.plain.ip());
                let mut hello = Vec::new();
                ClientConnection::new(endpoints.files.load()?, name)?.write_tls(&mut hello)?;
                Self {
                    addresses: vec![endpoints.plain, endpoints.certificates],
                    ..plan(endpoints.plain, 4_000, &hello)
                }
            }
            Attack::UnfinishedFrames => {
                let mut frame = 65_536_u32.to_be_bytes().to_vec();
                // SaslHandshake, version 1.
                frame.extend([0, 17, 0, 1]);
                frame.resize(17_000, 0);
                plan(endpoints.scram, 4_000, &frame)
            }
            Attack::HttpConnections => plan(endpoints.http, 1_000, b"GET /livez HTTP/1.1\r\nHost: "),
            Attack::HttpRequests => Self {
                ends_with_response: true,
                ..plan(endpoints.http, 1_000, b"GET /metrics HTTP/1.1\r\nHost: broker\r\n\r\n")
            },
            other => bail!("{other:?} holds no connections"),
        })
    }

    fn open(&self, number: usize, source: Ipv4Addr) -> io::Result<TcpStream> {
        let mut stream = connect(source, self.addresses[number % self.addresses.len()], CONNECT_TIMEOUT)?;
        stream.write_all(&self.first_bytes)?;
        stream.set_nonblocking(true)?;
        Counters::add(&COUNTERS.connections, 1);
        Ok(stream)
    }
}

pub(super) fn hold(sources: Vec<Ipv4Addr>, attack: Attack) -> Start {
    Box::new(move |endpoints, has_effect| {
        let plan = Plan::new(&attack, endpoints)?;
        std::thread::spawn(move || {
            let mut number = 0;
            let mut open = || {
                number += 1;
                plan.open(number, sources[number % sources.len()]).ok()
            };
            let mut connections = Vec::with_capacity(plan.connections);
            let begun = Instant::now();
            while connections.len() < plan.connections && begun.elapsed() < FILL_TIME {
                connections.extend(open());
            }
            let _ = has_effect.send(());
            loop {
                let round = Instant::now();
                remove_closed(&mut connections, plan.ends_with_response);
                let missing = (plan.connections - connections.len()).min(REPLACED_IN_A_ROUND);
                connections.extend((0..missing).filter_map(|_| open()));
                std::thread::sleep(ROUND.saturating_sub(round.elapsed()));
            }
        });
        Ok(1)
    })
}

/// Reads what the broker has sent, and removes the connections that it has closed.
fn remove_closed(connections: &mut Vec<TcpStream>, ends_with_response: bool) {
    let mut polled: Vec<PollFd<'_>> =
        connections.iter().map(|connection| PollFd::new(connection, PollFlags::IN)).collect();
    if poll(&mut polled, Some(&Timespec { tv_sec: 0, tv_nsec: 0 })).is_err() {
        // Interrupted by a signal. The next round finds them.
        return;
    }
    let has_news: Vec<bool> = polled.iter().map(|polled| !polled.revents().is_empty()).collect();
    let mut has_news = has_news.into_iter();
    connections
        .retain_mut(|connection| !has_news.next().unwrap_or_default() || (is_open(connection) && !ends_with_response));
}

/// Discards what was received. False at the end of the stream.
fn is_open(connection: &mut TcpStream) -> bool {
    let mut buffer = [0; 16 << 10];
    loop {
        match connection.read(&mut buffer) {
            Ok(0) => return false,
            Ok(_) => {}
            Err(error) => return error.kind() == io::ErrorKind::WouldBlock,
        }
    }
}
