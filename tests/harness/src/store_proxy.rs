// SPDX-License-Identifier: Apache-2.0
//! A proxy in front of an object store, or of a catalog of tables, that counts, delays, cuts and rejects requests.
//!
//! It forwards requests unchanged, so their signatures stay valid. It supports neither TLS, nor pipelining, nor request
//! bodies without `Content-Length`.

use crate::ports;
use crate::random::Random;
use crate::wait::TIMEOUT;
use anyhow::Result;
use parking_lot::Mutex;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Large, so that the proxy takes little processor time from a benchmark.
const BUFFER_BYTES: usize = 256 << 10;
/// Far more than the head of a request with a session token.
const MAX_HEAD_BYTES: u64 = 64 << 10;
/// About 2 MB, for tests that never take the lines.
const MAX_REQUEST_LINES: usize = 10_000;
/// Long enough for a client to retry first, and shorter than the time for which servers keep an idle connection.
const MAX_LATENESS_MS: u64 = 5_000;
/// A server may drop a request whose connection is closed, so the connection of a late request stays open for this long.
const LATE_RESPONSE_TIME: Duration = Duration::from_secs(2);
const REJECTION: &str =
    "<Error><Code>SlowDown</Code><Message>The proxy of the test rejects this request.</Message></Error>";

/// The faults of a [`StoreProxy`]. By default it has none. A chance of 1,000 per mille is an outage.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreProxyFaults {
    /// Each request waits this long.
    pub delay: Duration,
    /// Each request waits a random additional time up to this one.
    pub jitter: Duration,
    /// The chance that a request gets status 503, and does not reach the store.
    pub reject_per_mille: u64,
    /// The chance that the connection is cut, either within the request or within the response.
    pub cut_per_mille: u64,
    /// The chance that a change takes effect up to five seconds after the client's connection was cut.
    pub late_per_mille: u64,
}

/// The requests that a [`StoreProxy`] has received, including those with faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct StoreRequests {
    /// Uploads and copies.
    pub puts: u64,
    /// Reads of objects.
    pub gets: u64,
    /// Pages of listings.
    pub lists: u64,
    /// Deletions of one or more objects.
    pub deletes: u64,
    /// Requests of any kind that got status 503.
    pub rejected: u64,
    /// Requests of any kind whose connection was cut.
    pub cut: u64,
    /// Changes that were forwarded completely, and whose response was cut.
    pub lost_responses: u64,
    /// Changes that were forwarded after the client's connection was cut.
    pub late: u64,
    /// The bytes of all responses of the store, including their headers.
    pub response_bytes: u64,
}

/// A running proxy. After it is dropped, it forwards no further request.
#[derive(Debug)]
pub struct StoreProxy {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

#[derive(Debug)]
struct State {
    faults: StoreProxyFaults,
    requests: StoreRequests,
    request_lines: Vec<String>,
    random: Random,
    is_stopped: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Forward,
    Reject,
    CutRequest,
    CutResponse,
    Late(Duration),
}

impl StoreProxy {
    /// Listens on a free port of the store's IP address. The seed decides which requests the faults will affect.
    pub fn start(store: SocketAddr, seed: u64) -> Result<Self> {
        let [port] = ports::free::<1>()?;
        let listener = TcpListener::bind((store.ip(), port))?;
        let (faults, requests) = (StoreProxyFaults::default(), StoreRequests::default());
        let state = State { faults, requests, request_lines: Vec::new(), random: Random::new(seed), is_stopped: false };
        let state = Arc::new(Mutex::new(state));
        let proxy = Self { address: listener.local_addr()?, state: Arc::clone(&state) };
        std::thread::spawn(move || {
            for client in listener.incoming().take_while(|_| !state.lock().is_stopped).flatten() {
                let state = Arc::clone(&state);
                std::thread::spawn(move || serve(&client, store, &state));
            }
        });
        Ok(proxy)
    }

    /// The setting `endpoint` for an S3 server behind this proxy.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sets the faults of all later requests.
    pub fn set_faults(&self, faults: StoreProxyFaults) {
        self.state.lock().faults = faults;
    }

    /// The requests since the start.
    pub fn requests(&self) -> StoreRequests {
        self.state.lock().requests
    }

    /// Returns a line such as `GET /bucket/key HTTP/1.1` for each of the first 10,000 requests since the previous call.
    pub fn take_request_lines(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().request_lines)
    }
}

impl Drop for StoreProxy {
    fn drop(&mut self) {
        self.state.lock().is_stopped = true;
        // Wakes the thread that accepts connections.
        let _ = TcpStream::connect_timeout(&self.address, TIMEOUT);
    }
}

impl State {
    /// Counts a request, and chooses its delay and its fault.
    fn decide(&mut self, request_line: &str) -> (Duration, Action) {
        if self.request_lines.len() < MAX_REQUEST_LINES {
            self.request_lines.push(request_line.to_owned());
        }
        match request_line.split(' ').next() {
            Some("PUT") => self.requests.puts += 1,
            Some("POST" | "DELETE") => self.requests.deletes += 1,
            _ if request_line.contains("list-type=") || request_line.contains("comp=list") => self.requests.lists += 1,
            _ => self.requests.gets += 1,
        }
        let is_change = ["PUT ", "POST ", "DELETE "].iter().any(|method| request_line.starts_with(method));
        let action = if self.random.between(0, 1000) < self.faults.reject_per_mille {
            self.requests.rejected += 1;
            Action::Reject
        } else if self.is_stopped {
            Action::CutRequest
        } else if self.random.between(0, 1000) < self.faults.cut_per_mille {
            self.requests.cut += 1;
            if self.random.between(0, 2) == 0 { Action::CutRequest } else { Action::CutResponse }
        } else if is_change
            && self.faults.late_per_mille > 0
            && self.random.between(0, 1000) < self.faults.late_per_mille
        {
            self.requests.late += 1;
            Action::Late(Duration::from_millis(self.random.between(0, MAX_LATENESS_MS)))
        } else {
            Action::Forward
        };
        self.requests.lost_responses += u64::from(is_change && action == Action::CutResponse);
        let jitter = Duration::from_millis(self.random.between(0, self.faults.jitter.as_millis() as u64 + 1));
        (self.faults.delay + jitter, action)
    }
}

/// Serves one connection. An error on either side only ends the connection, which the client then notices.
fn serve(client: &TcpStream, store: SocketAddr, state: &Mutex<State>) -> io::Result<()> {
    let server = TcpStream::connect_timeout(&store, TIMEOUT)?;
    for stream in [client, &server] {
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
    }
    let cuts_response = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _ = forward_responses(&server, client, state, &cuts_response);
            let _ = client.shutdown(Shutdown::Both);
        });
        let _ = forward_requests(client, &server, state, &cuts_response);
        let _ = client.shutdown(Shutdown::Both);
        server.shutdown(Shutdown::Both)
    })
}

fn forward_requests(
    mut client: &TcpStream,
    mut server: &TcpStream,
    state: &Mutex<State>,
    cuts_response: &AtomicBool,
) -> io::Result<()> {
    let mut reader = BufReader::with_capacity(BUFFER_BYTES, client);
    loop {
        let (mut head, mut head_reader) = (String::new(), (&mut reader).take(MAX_HEAD_BYTES));
        while !head.ends_with("\r\n\r\n") {
            if head_reader.read_line(&mut head)? == 0 {
                return Ok(());
            }
        }
        let lowercase = head.to_ascii_lowercase();
        let length =
            lowercase.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse::<u64>().ok());
        let length = length.unwrap_or_default();
        let (delay, action) = state.lock().decide(head.lines().next().unwrap_or_default());
        std::thread::sleep(delay);
        match action {
            Action::Reject => {
                copy(&mut reader, length, io::sink())?;
                write!(
                    client,
                    "HTTP/1.1 503 Service Unavailable\r\ncontent-length: {}\r\n\r\n{REJECTION}",
                    REJECTION.len()
                )?;
            }
            Action::CutRequest if length == 0 => return Ok(()),
            Action::CutRequest => {
                server.write_all(head.as_bytes())?;
                return copy(&mut reader, length / 2, server);
            }
            Action::Late(lateness) => {
                let mut request = head.into_bytes();
                copy(&mut reader, length, &mut request)?;
                client.shutdown(Shutdown::Both)?;
                std::thread::sleep(lateness);
                server.write_all(&request)?;
                std::thread::sleep(LATE_RESPONSE_TIME);
                return Ok(());
            }
            Action::Forward | Action::CutResponse => {
                cuts_response.store(action == Action::CutResponse, Ordering::SeqCst);
                server.write_all(head.as_bytes())?;
                copy(&mut reader, length, server)?;
            }
        }
    }
}

fn copy(reader: &mut BufReader<&TcpStream>, mut length: u64, mut target: impl io::Write) -> io::Result<()> {
    while length > 0 {
        let available = reader.fill_buf()?;
        let count = available.len().min(length as usize);
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        target.write_all(&available[..count])?;
        reader.consume(count);
        length -= count as u64;
    }
    Ok(())
}

fn forward_responses(
    mut server: &TcpStream,
    mut client: &TcpStream,
    state: &Mutex<State>,
    cuts_response: &AtomicBool,
) -> io::Result<()> {
    let mut buffer = vec![0_u8; BUFFER_BYTES];
    loop {
        let count = server.read(&mut buffer)?;
        state.lock().requests.response_bytes += count as u64;
        if count == 0 || cuts_response.load(Ordering::SeqCst) {
            return client.write_all(&buffer[..count / 2]);
        }
        client.write_all(&buffer[..count])?;
    }
}
