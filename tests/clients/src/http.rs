// SPDX-License-Identifier: Apache-2.0
//! HTTP requests to the programs under test, each on its own connection.

use anyhow::{Context, Result};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// Far more than the metrics of ten thousand partitions.
const MAX_RESPONSE_BYTES: u64 = 64 << 20;

/// The response to a request.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The text after the headers.
    pub body: String,
}

/// Sends a request with the JSON text `json` as its body, and reads the response. `timeout` applies to the connection
/// and to each read.
///
/// # Errors
/// The server does not respond in time, or not with HTTP.
pub fn request(server: SocketAddr, timeout: Duration, method: &str, path: &str, json: &str) -> Result<Response> {
    let mut stream = TcpStream::connect_timeout(&server, timeout)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    // Servers close the connection after a response to HTTP/1.0, and do not send it in chunks.
    let length = json.len();
    write!(
        stream,
        "{method} {path} HTTP/1.0\r\nHost: {server}\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{json}"
    )?;
    let mut text = String::new();
    stream.take(MAX_RESPONSE_BYTES).read_to_string(&mut text)?;
    let (head, body) = text.split_once("\r\n\r\n").with_context(|| format!("no HTTP response: {text:?}"))?;
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok());
    let status = status.with_context(|| format!("no HTTP status: {head:?}"))?;
    Ok(Response { status, body: body.to_owned() })
}
