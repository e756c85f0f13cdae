// SPDX-License-Identifier: Apache-2.0
//! `odradek registry` as a process, and requests to any schema registry without TLS.

use crate::http;
use crate::service::{ServiceApi, ServiceProcess};
use crate::wait::TIMEOUT;
use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

/// The API of a registry. Each request has its own connection.
#[derive(Clone, Debug)]
pub struct RegistryApi {
    /// On loopback.
    pub address: SocketAddr,
    headers: Vec<String>,
    timeout: Duration,
}

impl RegistryApi {
    /// The registry on this port of 127.0.0.1.
    pub fn on_port(port: u16) -> Self {
        let headers = vec!["Content-Type: application/vnd.schemaregistry.v1+json".to_owned()];
        Self { address: (Ipv4Addr::LOCALHOST, port).into(), headers, timeout: TIMEOUT }
    }

    /// The registry in the ready line of `odradek dev`.
    ///
    /// # Panics
    /// The line names none.
    pub fn of_dev(ready: &Value) -> Self {
        let port = ready["schemaRegistry"].as_str().and_then(|url| url.rsplit(':').next()?.parse().ok());
        Self::on_port(port.unwrap_or_else(|| panic!("no schema registry: {ready}")))
    }

    /// The value of `schema.registry.url`.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Sends this line, such as `Authorization: Bearer TOKEN`, with each request.
    #[must_use]
    pub fn with_header(&self, header: &str) -> Self {
        let mut api = self.clone();
        api.headers.push(header.to_owned());
        api
    }

    /// Logs in with each request.
    #[must_use]
    pub fn with_password(&self, user: &str, password: &str) -> Self {
        self.with_header(&http::basic_login(user, password))
    }

    /// Replaces the timeout [`TIMEOUT`].
    #[must_use]
    pub fn with_timeout(&self, timeout: Duration) -> Self {
        Self { timeout, ..self.clone() }
    }

    /// Sends a request such as `GET /subjects`, without a body for null. Returns the status and the JSON of the response;
    /// any other text as a string.
    pub fn call(&self, request: &str, body: &Value) -> Result<(u16, Value)> {
        let headers: Vec<&str> = self.headers.iter().map(String::as_str).collect();
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let response = http::read(http::send(&self.address.to_string(), self.timeout, request, &headers, &body)?)?;
        let length = response.header("content-length").map(str::parse::<usize>).transpose()?;
        ensure!(length.is_none_or(|length| length == response.body.len()), "{request}: the response is incomplete");
        Ok((response.status, response.json()))
    }

    /// As [`Self::call`]; another status than 200 is an error.
    pub fn succeed(&self, request: &str, body: &Value) -> Result<Value> {
        let (status, response) = self.call(request, body)?;
        ensure!(status == 200, "{request}: {status} {response}");
        Ok(response)
    }

    /// As [`Self::succeed`], for GET.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.succeed(&format!("GET {path}"), &Value::Null)
    }

    /// Registers a schema with a type such as `AVRO`, and returns its id.
    pub fn register(&self, subject: &str, schema_type: &str, text: &str) -> Result<i64> {
        let body = json!({"schemaType": schema_type, "schema": text});
        self.succeed(&format!("POST /subjects/{subject}/versions"), &body)?["id"].as_i64().context("no id")
    }
}

impl ServiceApi for RegistryApi {
    const COMMAND: &str = "registry";

    fn on_loopback(port: u16) -> Self {
        Self::on_port(port)
    }
}

/// A running `odradek registry`. It is ready when it has read the topic, and may have no leader then.
pub type RegistryProcess = ServiceProcess<RegistryApi>;
