// SPDX-License-Identifier: Apache-2.0
//! The client of a catalog with Iceberg's REST API. It never repeats a change.
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use odradek_http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use odradek_http::{HttpClient, Method, Request, Uri};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::catalog::Catalog;
use crate::change::{NewTable, Requirement, Update};
use crate::environment::BoxFuture;
use crate::error::Error;
use crate::error::ErrorKind::{Conflict, Stopped, Unavailable};
use crate::metadata::{MAX_METADATA_BYTES, TableMetadata};

/// Enough for a message that names the principal, the table and the missing permission.
const MAX_QUOTED_CHARS: usize = 500;
/// The characters that a segment of a path or a value of a query cannot contain.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// Provides the bearer token of requests.
pub trait TokenSource: Send + Sync {
    /// Returns a token that is valid now, within a deadline. It is called for each request. Errors must not contain secrets.
    fn token(&self) -> BoxFuture<'_, Result<String, Error>>;
}

/// How to reach a catalog.
#[derive(Clone)]
pub struct RestConfig {
    /// Its timeout is the deadline of each request.
    pub http: HttpClient,
    /// The catalog's URL, without `/v1`.
    pub url: String,
    /// Selects one of several catalogs of a server.
    pub warehouse: Option<String>,
    /// The namespace of the tables, with dots between its levels. It is created if it is missing.
    pub namespace: String,
    /// `None` if the catalog needs no login.
    pub tokens: Option<Arc<dyn TokenSource>>,
}

/// One namespace of a REST catalog.
pub struct RestCatalog {
    config: RestConfig,
    routes: OnceLock<Routes>,
}

/// The paths that depend on the server's configuration.
struct Routes {
    namespaces: String,
    tables: String,
}

/// A response of any status.
struct Response {
    /// The method and the URL, for errors.
    request: String,
    status: u16,
    /// Null unless the body is JSON.
    body: Value,
    /// The type and the message of an error in Iceberg's format, without the token.
    problem: Option<String>,
}

impl Response {
    /// A status alone may come from a proxy, or from a server that is no catalog.
    fn reports(&self, status: u16) -> bool {
        self.status == status && self.problem.is_some()
    }

    fn into_body(self) -> Result<Value, Error> {
        let (kind, advice) = match self.status {
            200..=299 if self.body.is_object() => return Ok(self.body),
            200..=299 => (Unavailable, ", but not with JSON; check the catalog's URL and any proxy"),
            409 => (Conflict, ""),
            408 | 419 | 429 | 500.. => (Unavailable, ""),
            401 | 403 | 407 => (Stopped, "; check the catalog's credentials and their permissions"),
            _ if self.problem.is_some() => (Stopped, ""),
            _ => (Stopped, "; check the catalog's URL and any proxy"),
        };
        let problem = self.problem.map_or_default(|problem| format!(": {problem}"));
        Err(kind
            .because(format!("the catalog responded to {} with status {}{problem}{advice}", self.request, self.status)))
    }

    fn into_metadata(self, name: &str) -> Result<TableMetadata, Error> {
        TableMetadata::from_json(name, self.into_body()?["metadata"].take())
    }
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

impl RestCatalog {
    /// Does no I/O.
    ///
    /// # Errors
    /// Fails if the URL or the namespace is invalid.
    pub fn new(mut config: RestConfig) -> Result<Self, Error> {
        // The message omits the URL, which may contain a password.
        let invalid = |reason: &str| Stopped.because(format!("the catalog's URL is invalid: {reason}"));
        if config.url.contains(['@', '?', '#']) {
            return Err(invalid("it must not contain a user, a password or a query"));
        }
        let uri = config.url.parse::<Uri>().map_err(|error| invalid(&error.to_string()))?;
        config.http.check_url(&uri).map_err(|reason| invalid(&reason))?;
        if config.namespace.split('.').any(str::is_empty) {
            return Err(
                Stopped.because("the catalog's namespace must be a name, or several names with dots between them")
            );
        }
        config.url.truncate(config.url.trim_end_matches('/').len());
        Ok(Self { config, routes: OnceLock::new() })
    }

    /// Sends a POST if there is a body, and otherwise a GET.
    async fn send(&self, path: &str, body: Option<Value>) -> Result<Response, Error> {
        let (method, url) =
            (if body.is_some() { Method::POST } else { Method::GET }, format!("{}/v1/{path}", self.config.url));
        let description = format!("{method} {}", url.split('?').next().unwrap_or_default());
        let mut builder = Request::builder().method(method).uri(&url).header(ACCEPT, "application/json");
        if body.is_some() {
            builder = builder.header(CONTENT_TYPE, "application/json");
        }
        let mut token = String::new();
        if let Some(tokens) = &self.config.tokens {
            token = tokens.token().await?;
            let mut header = HeaderValue::try_from(format!("Bearer {token}"))
                .map_err(|_| Stopped.because("the catalog's token contains a character that HTTP does not allow"))?;
            header.set_sensitive(true);
            builder = builder.header(AUTHORIZATION, header);
        }
        let request = builder.body(body.map_or_default(|body| Bytes::from(body.to_string())));
        let request = request.map_err(|error| Stopped.because(format!("cannot send {description}: {error}")))?;
        let response = self.config.http.send(request, MAX_METADATA_BYTES).await;
        let response = response.map_err(|error| Unavailable.because(format!("cannot reach the catalog: {error}")))?;
        let body: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let problem = body["error"]["type"].as_str().map(|kind| {
            let text = format!("{kind}: {}", body["error"]["message"].as_str().unwrap_or_default());
            let text = if token.is_empty() { text } else { text.replace(&token, "***") };
            text.chars().take_while(|character| !character.is_control()).take(MAX_QUOTED_CHARS).collect()
        });
        Ok(Response { request: description, status: response.status().as_u16(), body, problem })
    }

    async fn routes(&self) -> Result<&Routes, Error> {
        if let Some(routes) = self.routes.get() {
            return Ok(routes);
        }
        let query =
            self.config.warehouse.as_ref().map_or_default(|warehouse| format!("?warehouse={}", escape(warehouse)));
        let config = self.send(&format!("config{query}"), None).await?.into_body()?;
        // The server has already escaped both settings.
        let setting = |name: &str| config["overrides"][name].as_str().or(config["defaults"][name].as_str());
        let prefix = setting("prefix").map(|prefix| prefix.trim_matches('/')).filter(|prefix| !prefix.is_empty());
        let namespaces = prefix.map_or_default(|prefix| format!("{prefix}/")) + "namespaces";
        let levels: Vec<String> = self.config.namespace.split('.').map(escape).collect();
        let tables = format!("{namespaces}/{}/tables", levels.join(setting("namespace-separator").unwrap_or("%1F")));
        Ok(self.routes.get_or_init(|| Routes { namespaces, tables }))
    }

    async fn create_namespace(&self, routes: &Routes) -> Result<(), Error> {
        let levels: Vec<&str> = self.config.namespace.split('.').collect();
        for depth in 1..=levels.len() {
            let response =
                self.send(&routes.namespaces, Some(json!({"namespace": levels[..depth], "properties": {}}))).await?;
            // An outer level may exist although we lack the permission to create it.
            if depth == levels.len() && response.status != 409 {
                response.into_body()?;
            }
        }
        Ok(())
    }
}

impl Catalog for RestCatalog {
    fn load<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<TableMetadata>, Error>> {
        Box::pin(async move {
            let path = format!("{}/{}?snapshots=all", self.routes().await?.tables, escape(name));
            let response = self.send(&path, None).await?;
            if response.reports(404) { Ok(None) } else { response.into_metadata(name).map(Some) }
        })
    }

    fn create<'a>(&'a self, table: &'a NewTable) -> BoxFuture<'a, Result<TableMetadata, Error>> {
        Box::pin(async move {
            let routes = self.routes().await?;
            let mut response = self.send(&routes.tables, Some(json!(table))).await?;
            if response.reports(404) {
                self.create_namespace(routes).await?;
                response = self.send(&routes.tables, Some(json!(table))).await?;
            }
            response.into_metadata(&table.name)
        })
    }

    fn commit<'a>(
        &'a self,
        name: &'a str,
        requirements: &'a [Requirement],
        updates: &'a [Update],
    ) -> BoxFuture<'a, Result<TableMetadata, Error>> {
        Box::pin(async move {
            let path = format!("{}/{}", self.routes().await?.tables, escape(name));
            let identifier = json!({"namespace": self.config.namespace.split('.').collect::<Vec<_>>(), "name": name});
            let body = json!({"identifier": identifier, "requirements": requirements, "updates": updates});
            let response = self.send(&path, Some(body)).await?;
            if response.reports(404) {
                return Err(Conflict.because(format!("the table {name} has been dropped")));
            }
            response.into_metadata(name)
        })
    }
}
