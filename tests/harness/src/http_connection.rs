// SPDX-License-Identifier: Apache-2.0
//! A connection with HTTP/1.1: several requests in turn, streamed bodies in both directions, and server-sent events.

use crate::http::{MAX_RESPONSE_BYTES, Response, parse_status};
use anyhow::{Context, Result, ensure};
use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// A server-sent event, or a block that only has an id.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Event {
    /// The field `event`.
    pub name: Option<String>,
    /// The field `id` of this block.
    pub id: Option<String>,
    /// The fields `data`, joined by line ends; empty without any.
    pub data: String,
}

/// How the rest of a response's body is delimited (RFC 9112, 6.3).
#[derive(Clone, Copy, Debug)]
enum Framing {
    Ended,
    Length(u64),
    Chunks,
    UntilClosed,
}

/// A connection without TLS. A response that is cut off is an error.
#[derive(Debug)]
pub struct HttpConnection {
    stream: BufReader<TcpStream>,
    timeout: Duration,
    /// The header lines of each request.
    headers: String,
    framing: Framing,
    /// Bytes of the body that have arrived and were not returned yet.
    unread: VecDeque<u8>,
}

impl HttpConnection {
    /// `timeout` applies to the connection, and to each read and write. `headers` must include `Host`.
    pub(crate) fn open(server: SocketAddr, timeout: Duration, headers: &[String]) -> Result<Self> {
        let stream = TcpStream::connect_timeout(&server, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        stream.set_write_timeout(Some(timeout))?;
        stream.set_nodelay(true)?;
        let headers = headers.iter().flat_map(|header| [header, "\r\n"]).collect();
        Ok(Self { stream: BufReader::new(stream), timeout, headers, framing: Framing::Ended, unread: VecDeque::new() })
    }

    /// Sends a request such as `GET /topics`, and reads the whole response.
    pub fn send(&mut self, request: &str, body: impl AsRef<[u8]>) -> Result<Response> {
        // A server may refuse a request before it has read the body.
        let written = self.write_request(request, body.as_ref());
        self.read_response().map_err(|error| written.err().unwrap_or(error)).with_context(|| request.to_owned())
    }

    /// Sends a request with `Content-Length`, and reads nothing.
    pub fn write_request(&mut self, request: &str, body: &[u8]) -> Result<()> {
        let head = self.head(request, &format!("Content-Length: {}", body.len()));
        self.write_bytes(&[head.as_bytes(), body].concat())
    }

    /// Sends only the head of a request. `framing` is `Transfer-Encoding: chunked` or `Content-Length: N`.
    pub fn write_head(&mut self, request: &str, framing: &str) -> Result<()> {
        self.write_bytes(self.head(request, framing).as_bytes())
    }

    /// Sends a chunk of the body. An empty chunk ends the body.
    pub fn write_chunk(&mut self, chunk: &[u8]) -> Result<()> {
        self.write_bytes(&[format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat())
    }

    /// Sends these bytes as they are.
    pub fn write_bytes(&mut self, bytes: &[u8]) -> Result<()> {
        Ok(self.stream.get_mut().write_all(bytes)?)
    }

    fn head(&self, request: &str, framing: &str) -> String {
        format!("{request} HTTP/1.1\r\n{}{framing}\r\n\r\n", self.headers)
    }

    /// Reads a whole response whose body is text.
    pub fn read_response(&mut self) -> Result<Response> {
        let Response { status, head, body: () } = self.read_head()?;
        Ok(Response { status, head, body: self.read_body()? })
    }

    /// Reads the status and the headers of a response.
    pub fn read_head(&mut self) -> Result<Response<()>> {
        let mut lines = vec![self.read_framing_line()?];
        while lines.last().is_some_and(|line| !line.is_empty()) {
            lines.push(self.read_framing_line()?);
        }
        let head = lines.join("\r\n");
        let status = parse_status(&head)?;
        let lowercase = Response { status, head: head.to_ascii_lowercase(), body: () };
        self.framing = match lowercase.header("content-length") {
            _ if matches!(status, 100 | 204 | 304) => Framing::Ended,
            Some(length) => Framing::Length(length.parse()?),
            None if lowercase.header("transfer-encoding").is_some() => Framing::Chunks,
            None => Framing::UntilClosed,
        };
        Ok(Response { status, head, body: () })
    }

    /// Reads the rest of the body.
    pub fn read_body(&mut self) -> Result<String> {
        while self.receive()? {}
        Ok(String::from_utf8(std::mem::take(&mut self.unread).into())?)
    }

    /// Reads a line of the body, without its end. `None` is the regular end of the body.
    pub fn read_line(&mut self) -> Result<Option<String>> {
        while !self.unread.contains(&b'\n') && self.receive()? {}
        let mut line = String::new();
        Ok((self.unread.read_line(&mut line)? > 0).then(|| line.trim_end_matches(['\r', '\n']).to_owned()))
    }

    /// Reads the next block with an id, a name or data. `None` is the regular end of the body.
    pub fn read_event(&mut self) -> Result<Option<Event>> {
        let started = Instant::now();
        let (mut event, mut data) = (Event::default(), Vec::new());
        while let Some(line) = self.read_line()? {
            if line.is_empty() && (event != Event::default() || !data.is_empty()) {
                return Ok(Some(Event { data: data.join("\n"), ..event }));
            }
            let (field, value) = line.split_once(':').unwrap_or((&line, ""));
            let value = value.strip_prefix(' ').unwrap_or(value).to_owned();
            match field {
                "event" => event.name = Some(value),
                "id" => event.id = Some(value),
                "data" => data.push(value),
                // Comments keep the timeout of a read from expiring.
                _ => ensure!(started.elapsed() < self.timeout, "no event within {:?}", self.timeout),
            }
        }
        Ok(None)
    }

    /// Appends a part of the body to `unread`. Returns false if the body has already ended.
    fn receive(&mut self) -> Result<bool> {
        ensure!(u64::try_from(self.unread.len())? < MAX_RESPONSE_BYTES, "the response is too long");
        match std::mem::replace(&mut self.framing, Framing::Ended) {
            Framing::Ended => return Ok(false),
            Framing::Length(length) => self.receive_exactly(length)?,
            Framing::Chunks => {
                let length = u64::from_str_radix(&self.read_framing_line()?, 16)?;
                self.receive_exactly(length)?;
                ensure!(self.read_framing_line()?.is_empty(), "a chunk is longer than its size");
                self.framing = if length == 0 { Framing::Ended } else { Framing::Chunks };
            }
            Framing::UntilClosed => {
                std::io::copy(&mut (&mut self.stream).take(MAX_RESPONSE_BYTES), &mut self.unread)?;
            }
        }
        Ok(true)
    }

    fn receive_exactly(&mut self, length: u64) -> Result<()> {
        let mut part = (&mut self.stream).take(length.min(MAX_RESPONSE_BYTES));
        ensure!(std::io::copy(&mut part, &mut self.unread)? == length, "the response is incomplete");
        Ok(())
    }

    fn read_framing_line(&mut self) -> Result<String> {
        let mut line = String::new();
        (&mut self.stream).take(MAX_RESPONSE_BYTES).read_line(&mut line).context("waiting for the response")?;
        Ok(line.strip_suffix("\r\n").context("the server closed the connection")?.to_owned())
    }
}
