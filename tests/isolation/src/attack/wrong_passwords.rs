// SPDX-License-Identifier: Apache-2.0
//! Thousands of clients that send a wrong password with PLAIN at the same time.

use super::{COUNTERS, Counters, Start};
use crate::accounts::Account;
use crate::connection::Connection;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

/// Each thread has its own connections. The broker needs more time for a handshake than a thread.
const THREADS: usize = 4;
/// Passwords that a thread sends at a time: 2,000 in all.
const PASSWORDS: usize = 500;
/// A client has 10 s for its login, so a thread stops opening connections after this time.
const CONNECT_TIME: Duration = Duration::from_secs(7);
/// Timeout of each step.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn send(sources: Vec<Ipv4Addr>) -> Start {
    Box::new(move |endpoints, has_effect| {
        let (address, tls) = (endpoints.plain, endpoints.files.load()?);
        for thread in 0..THREADS {
            let (has_effect, sources, tls) = (has_effect.clone(), sources.clone(), tls.clone());
            std::thread::spawn(move || {
                let connect = |source: Ipv4Addr| {
                    let connection = Connection::before_password(source, address, &tls, STEP_TIMEOUT).ok()?;
                    Counters::add(&COUNTERS.connections, 1);
                    Some(connection)
                };
                let mut waiting = Vec::new();
                loop {
                    let begun = Instant::now();
                    let mut next = Vec::with_capacity(PASSWORDS);
                    let mut sources = sources.iter().cycle();
                    while next.len() < PASSWORDS && begun.elapsed() < CONNECT_TIME {
                        next.extend(sources.next().and_then(|source| connect(*source)));
                    }
                    for (number, connection) in next.iter_mut().enumerate() {
                        // Half of them for a user that exists.
                        let unknown = format!("unknown-{thread}-{number}");
                        let user = if number % 2 == 0 { Account::Victim.name() } else { &unknown };
                        if connection.send_password(user, "wrong").is_ok() {
                            Counters::add(&COUNTERS.requests, 1);
                        }
                    }
                    let _ = has_effect.send(());
                    // Closes those before, which have waited for seconds.
                    drop(std::mem::replace(&mut waiting, next));
                }
            });
        }
        Ok(THREADS)
    })
}
