// SPDX-License-Identifier: Apache-2.0
//! `odradek rest-proxy` as a process, and requests to any REST proxy without TLS.

use crate::http::{self, Response};
use crate::http_connection::HttpConnection;
use crate::service::{ServiceApi, ServiceProcess};
use crate::wait::TIMEOUT;
use anyhow::{Result, ensure};
use serde_json::Value;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// A running `odradek rest-proxy`.
pub type ProxyProcess = ServiceProcess<ProxyApi>;

/// The APIs of a REST proxy. Each request has its own connection, and by default the type `application/json`.
#[derive(Clone, Debug)]
pub struct ProxyApi {
    /// On loopback.
    pub address: SocketAddr,
    headers: Vec<String>,
    timeout: Duration,
}

impl ServiceApi for ProxyApi {
    const COMMAND: &str = "rest-proxy";

    fn on_loopback(port: u16) -> Self {
        Self::on_port(port)
    }
}

impl ProxyApi {
    /// The proxy or load balancer on this port of 127.0.0.1.
    pub fn on_port(port: u16) -> Self {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        Self { address, headers: vec![format!("Host: {address}")], timeout: TIMEOUT }.with_type("application/json")
    }

    /// The proxy in the ready line of `odradek dev`.
    ///
    /// # Panics
    /// The line names none.
    pub fn of_dev(ready: &Value) -> Self {
        let port = ready["restProxy"].as_str().and_then(|url| url.rsplit(':').next()?.parse().ok());
        Self::on_port(port.unwrap_or_else(|| panic!("no REST proxy: {ready}")))
    }

    /// Without a slash at the end.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sends this line, such as `Authorization: Bearer TOKEN`, instead of any other header with its name.
    #[must_use]
    pub fn with_header(&self, header: &str) -> Self {
        let mut api = self.without_header(header_name(header));
        api.headers.push(header.to_owned());
        api
    }

    /// Sends no header with this name.
    #[must_use]
    pub fn without_header(&self, name: &str) -> Self {
        let mut api = self.clone();
        api.headers.retain(|header| !header_name(header).eq_ignore_ascii_case(name));
        api
    }

    /// Replaces `Content-Type`.
    #[must_use]
    pub fn with_type(&self, media_type: &str) -> Self {
        self.with_header(&format!("Content-Type: {media_type}"))
    }

    /// Logs in with each request.
    #[must_use]
    pub fn with_password(&self, user: &str, password: &str) -> Self {
        self.with_header(&http::basic_login(user, password))
    }

    /// Replaces the timeout [`TIMEOUT`] of each read and write.
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Opens a connection whose requests have these headers.
    pub fn connect(&self) -> Result<HttpConnection> {
        HttpConnection::open(self.address, self.timeout, &self.headers)
    }

    /// Sends a request such as `POST /topics/orders` with exactly this body.
    pub fn send(&self, request: &str, body: impl AsRef<[u8]>) -> Result<Response> {
        self.connect()?.send(request, body)
    }

    /// Sends a request, without a body for null. Returns the status and [`Response::json`].
    pub fn call(&self, request: &str, body: &Value) -> Result<(u16, Value)> {
        let response = self.send(request, if body.is_null() { String::new() } else { body.to_string() })?;
        Ok((response.status, response.json()))
    }

    /// As [`Self::call`]; a status outside of 200 to 204 is an error.
    pub fn succeed(&self, request: &str, body: &Value) -> Result<Value> {
        let (status, response) = self.call(request, body)?;
        ensure!((200..=204).contains(&status), "{request}: {status} {response}");
        Ok(response)
    }

    /// As [`Self::succeed`], for GET.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.succeed(&format!("GET {path}"), &Value::Null)
    }

    /// Opens a stream for [`HttpConnection::read_event`]; another status than 200 is an error.
    pub fn events(&self, path: &str) -> Result<HttpConnection> {
        let mut connection = self.with_header("Accept: text/event-stream").connect()?;
        connection.write_request(&format!("GET {path}"), b"")?;
        let status = connection.read_head()?.status;
        ensure!(status == 200, "GET {path}: {status} {}", connection.read_body()?);
        Ok(connection)
    }
}

fn header_name(line: &str) -> &str {
    line.split_once(':').map_or(line, |(name, _)| name)
}
