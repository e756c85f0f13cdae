// SPDX-License-Identifier: Apache-2.0
//! HTTP requests to the programs under test, each on its own connection.

use crate::wait::TIMEOUT;
use anyhow::{Context, Result};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::Value;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs as _};
use std::time::Duration;

/// Far more than the metrics of ten thousand partitions, or a download from the console.
pub(crate) const MAX_RESPONSE_BYTES: u64 = 256 << 20;

/// The response to a request.
#[derive(Debug)]
pub struct Response<Body = String> {
    /// The status code.
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    /// All that follows the headers.
    pub body: Body,
}

impl<Body> Response<Body> {
    /// The first value of a header. The case of `name` matters.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The header that returns the first cookie of this response.
    ///
    /// # Panics
    /// The response sets no cookie.
    pub fn cookie(&self) -> String {
        let set = self.header("set-cookie").unwrap_or_else(|| panic!("no cookie: {}", self.head));
        format!("Cookie: {}", set.split(';').next().unwrap_or_default())
    }
}

impl Response {
    /// The JSON of the body; any other text as a string.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| Value::String(self.body.clone()))
    }
}

/// The header with a user's password (RFC 7617).
pub fn basic_login(user: &str, password: &str) -> String {
    format!("Authorization: Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}")))
}

/// Sends a GET request, with the timeout [`TIMEOUT`].
pub fn get(server: SocketAddr, path: &str) -> Result<Response> {
    request(server, TIMEOUT, "GET", path, "")
}

/// As [`get`], without blocking the thread, which may be the server's.
pub async fn get_async(server: SocketAddr, path: &str) -> Result<Response> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || get(server, &path)).await?
}

/// Sends a request with the JSON text `json` as its body, and reads the response. `timeout` applies to the connection
/// and to each read.
///
/// # Errors
/// The server does not respond in time, or not with HTTP.
pub fn request(server: SocketAddr, timeout: Duration, method: &str, path: &str, json: &str) -> Result<Response> {
    read(send(&server.to_string(), timeout, &format!("{method} {path}"), &["Content-Type: application/json"], json)?)
}

/// Sends a request such as `GET /` to `host:port`, and returns the connection without reading the response.
pub fn send(server: &str, timeout: Duration, request: &str, headers: &[&str], body: &str) -> Result<TcpStream> {
    send_bytes(server, timeout, request, headers, body.as_bytes())
}

/// As [`send`], for any body.
pub(crate) fn send_bytes(
    server: &str,
    timeout: Duration,
    request: &str,
    headers: &[&str],
    body: &[u8],
) -> Result<TcpStream> {
    let mut connected = Err(std::io::ErrorKind::AddrNotAvailable.into());
    for address in server.to_socket_addrs()? {
        connected = connected.or_else(|_| TcpStream::connect_timeout(&address, timeout));
    }
    let mut stream = connected?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    let headers: String = headers.iter().flat_map(|header| [header, "\r\n"]).collect();
    // Servers close the connection after a response to HTTP/1.0, and do not send it in chunks.
    let head = format!("{request} HTTP/1.0\r\nHost: {server}\r\n{headers}Content-Length: {}\r\n\r\n", body.len());
    // In one write: a server may refuse a request by its head and close, and a late body then causes a reset.
    stream.write_all(&[head.as_bytes(), body].concat())?;
    Ok(stream)
}

/// Reads a response whose body is text, until the server closes the connection.
pub fn read(stream: TcpStream) -> Result<Response> {
    let Response { status, head, body } = read_bytes(stream)?;
    Ok(Response { status, head, body: String::from_utf8(body)? })
}

/// As [`read`], for any body.
pub fn read_bytes(stream: TcpStream) -> Result<Response<Vec<u8>>> {
    let mut bytes = Vec::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_end(&mut bytes)?;
    let end = bytes.windows(4).position(|window| window == b"\r\n\r\n");
    let end = end.with_context(|| format!("no HTTP response: {:?}", String::from_utf8_lossy(&bytes)))?;
    let head = String::from_utf8_lossy(&bytes[..end]).into_owned();
    Ok(Response { status: parse_status(&head)?, head, body: bytes.split_off(end + 4) })
}

pub(crate) fn parse_status(head: &str) -> Result<u16> {
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    status.with_context(|| format!("no HTTP status: {head:?}"))
}
