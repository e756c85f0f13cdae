// SPDX-License-Identifier: Apache-2.0
//! Free TCP ports of the loopback address.

use std::collections::VecDeque;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;

use parking_lot::Mutex;

/// Below the kernel's range for outgoing connections, and below that of `odradek dev`, which ignores reservations.
/// Otherwise they could take the port of a server that a test has stopped.
const RANGE: Range<u16> = 11_000..19_000;
/// Long checks start thousands of servers one after another, and each reservation is an open file.
const MAX_RESERVATIONS: usize = 256;

/// `N` free ports of 127.0.0.1. No other call gets them, in any process, until this process ends or has reserved 256
/// further ports. So a server can stop and start again on its port.
///
/// # Errors
/// Too few ports are free.
pub fn free<const N: usize>() -> io::Result<[u16; N]> {
    static RESERVATIONS: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
    let mut reservations = RESERVATIONS.lock();
    let mut ports = [0; N];
    // Each call starts at another port and tries every port once.
    let size = RANGE.end - RANGE.start;
    let begin = (RandomState::new().hash_one(0) % u64::from(size)) as u16;
    let mut candidates = (0..size).map(|step| RANGE.start + (begin + step) % size);
    for port in &mut ports {
        let reservation = candidates.find_map(reserve).ok_or_else(|| io::Error::other("no port is free"))?;
        *port = reservation.local_addr()?.port();
        reservations.push_front(reservation);
    }
    reservations.truncate(MAX_RESERVATIONS);
    Ok(ports)
}

/// The lock of a TCP port is the UDP port with its number: it needs no file, and the kernel releases it at the exit.
fn reserve(port: u16) -> Option<UdpSocket> {
    let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok().then_some(reservation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_stays_reserved_while_no_server_listens() {
        let [port] = free().unwrap();
        drop(TcpListener::bind((Ipv4Addr::LOCALHOST, port)).unwrap());
        assert!(reserve(port).is_none());
    }

    #[test]
    fn ports_differ_and_are_outside_of_the_range_for_outgoing_connections() {
        let [first, second, third] = free().unwrap();
        assert!(first != second && second != third && first != third);
        assert!([first, second, third].iter().all(|port| RANGE.contains(port)));
    }
}
