// SPDX-License-Identifier: Apache-2.0
//! Looks schemas up by their ids as fast as the registry answers, on connections that stay open.

use anyhow::{Context, Result, ensure};
use odradek_harness::{Random, TIMEOUT};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Each has one request at a time. Enough that the registry does not wait for the client.
pub(super) const CONNECTIONS: usize = 32;

/// Successful lookups per second. Fails at any other response.
pub(super) fn rate(address: SocketAddr, ids: &[i64], duration: Duration) -> Result<f64> {
    let mut random = Random::new(1);
    let mut ask = |mut stream: &TcpStream| {
        let id = ids[random.next_u64() as usize % ids.len()];
        stream.write_all(format!("GET /schemas/ids/{id} HTTP/1.1\r\nHost: localhost\r\n\r\n").as_bytes())
    };
    let (mut connections, mut answered, begun) = (Vec::new(), 0_u32, Instant::now());
    for _ in 0..CONNECTIONS {
        let stream = TcpStream::connect(address)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        ask(&stream)?;
        connections.push(BufReader::new(stream));
    }
    while begun.elapsed() < duration {
        for connection in &mut connections {
            read_response(connection)?;
            answered += 1;
            ask(connection.get_ref())?;
        }
    }
    Ok(f64::from(answered) / begun.elapsed().as_secs_f64())
}

fn read_response(connection: &mut BufReader<TcpStream>) -> Result<()> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(connection.read_line(&mut head)? > 0, "the registry has closed the connection");
    }
    ensure!(head.starts_with("HTTP/1.1 200"), head);
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).context("no content-length")?;
    Ok(connection.read_exact(&mut vec![0; length.parse()?])?)
}
