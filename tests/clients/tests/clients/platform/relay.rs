// SPDX-License-Identifier: Apache-2.0
//! A TCP relay in front of a service, which can reset connections in the middle of a response.

use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread::{scope, spawn};
use std::time::Duration;

use anyhow::Result;
use odradek_harness::{ProxyApi, Random, ports};
use parking_lot::Mutex;
use rustix::net::sockopt::set_socket_linger;

struct State {
    random: Random,
    /// The number of resets since they were turned on, or `None` while they are off.
    resets: Option<usize>,
}

impl State {
    /// How many of these bytes pass before a reset, if there is one.
    fn cut(&mut self, bytes: usize) -> Option<usize> {
        let resets = self.resets.as_mut()?;
        if *resets > 0 && self.random.between(0, 4) > 0 {
            return None;
        }
        *resets += 1;
        Some(self.random.between(0, bytes as u64) as usize)
    }
}

pub(super) struct Relay {
    /// Sends requests through the relay, without a login.
    pub(super) api: ProxyApi,
    state: Arc<Mutex<State>>,
}

impl Relay {
    /// The relay listens until the test program ends.
    pub(super) fn start(service: SocketAddr, seed: u64) -> Result<Self> {
        let [port] = ports::free()?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        let state = Arc::new(Mutex::new(State { random: Random::new(seed), resets: None }));
        let relay = Self { api: ProxyApi::on_port(port), state: Arc::clone(&state) };
        spawn(move || {
            for client in listener.incoming().flatten() {
                let state = Arc::clone(&state);
                spawn(move || serve(&client, &TcpStream::connect(service)?, &state));
            }
        });
        Ok(relay)
    }

    /// While this is on, the relay cuts the next part of a response, and a quarter of the later ones.
    pub(super) fn set_resets(&self, is_on: bool) {
        self.state.lock().resets = is_on.then_some(0);
    }

    pub(super) fn has_reset(&self) -> bool {
        self.state.lock().resets > Some(0)
    }
}

fn serve(client: &TcpStream, service: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    client.set_nodelay(true)?;
    service.set_nodelay(true)?;
    scope(|scope| {
        scope.spawn(|| pass_requests(client, service));
        let outcome = pass_responses(service, client, state);
        // Wakes the other thread. The client notices nothing until its socket is closed.
        client.shutdown(Shutdown::Read).and(outcome)
    })
}

fn pass_requests(mut client: &TcpStream, mut service: &TcpStream) -> io::Result<u64> {
    let outcome = io::copy(&mut client, &mut service);
    service.shutdown(Shutdown::Both).and(outcome)
}

fn pass_responses(mut service: &TcpStream, mut client: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut buffer = [0; 4096];
    while let bytes @ 1.. = service.read(&mut buffer)? {
        let cut = state.lock().cut(bytes);
        client.write_all(&buffer[..cut.unwrap_or(bytes)])?;
        if cut.is_some() {
            // Closing the socket now sends RST instead of FIN.
            set_socket_linger(client, Some(Duration::ZERO))?;
            break;
        }
    }
    Ok(())
}
