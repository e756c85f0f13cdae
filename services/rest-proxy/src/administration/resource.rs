// SPDX-License-Identifier: Apache-2.0
//! The fields that all resources of API v3 share: a kind, a URL, a resource name, and links.

use std::fmt::Display;

use futures::TryFutureExt as _;
use futures::future::BoxFuture;
use schemars::JsonSchema;
use serde::Serialize;

use crate::call::{Call, Outcome};
use crate::error::ApiError;

/// Entries of a list. Each has about 600 bytes, so a response stays below its limit.
pub(super) const MAX_ENTRIES: usize = 25_000;

/// Adds an operation below the path of a cluster. Its id is the name of the handler.
macro_rules! route {
    ($table:ident, $method:ident $path:literal, $handler:ident, $summary:literal $($description:tt)*) => {
        let (path, id) = (concat!("/v3/clusters/{cluster}", $path), concat!("v3_", stringify!($handler)));
        let operation = odradek_service::Operation::$method(path, id, $summary) $($description)*;
        $table.add(operation, |call| $crate::administration::resource::with_v3_codes(Box::pin($handler(call))));
    };
}
pub(super) use route;

/// In this API a missing topic or partition has the code 40403.
pub(super) fn with_v3_codes(outcome: BoxFuture<'static, Outcome>) -> BoxFuture<'static, Outcome> {
    Box::pin(outcome.map_err(|error| match error.code {
        40401 | 40402 => ApiError { code: 40403, ..error },
        _ => error,
    }))
}

/// The fields that every resource begins with.
#[derive(Serialize, JsonSchema)]
pub(super) struct Resource {
    kind: &'static str,
    metadata: ResourceMetadata,
    cluster_id: String,
}

#[derive(Serialize, JsonSchema)]
struct ResourceMetadata {
    #[serde(rename = "self")]
    url: String,
    resource_name: Option<String>,
}

/// The URL of another resource.
#[derive(Serialize, JsonSchema)]
pub(super) struct Link {
    related: String,
}

#[derive(Serialize, JsonSchema)]
#[schemars(rename = "{T}List")]
pub(super) struct List<T> {
    kind: &'static str,
    metadata: ListMetadata,
    data: Vec<T>,
}

#[derive(Serialize, JsonSchema)]
struct ListMetadata {
    #[serde(rename = "self")]
    url: String,
    /// Always null: a list has one page.
    next: Option<String>,
}

/// The URL and the name of a resource.
#[derive(Clone)]
pub(super) struct Location {
    cluster_id: String,
    pub(super) url: String,
    name: Option<String>,
}

impl Location {
    /// Fails if the path names another cluster, so that a script for that cluster changes nothing here.
    pub(super) async fn of_cluster(call: &Call) -> Result<Self, ApiError> {
        let (id, named, base) = (call.cluster_id().await?, call.param("cluster"), call.base_url());
        if !named.is_empty() && named != &*id {
            return Err(ApiError::new(404, format!("this proxy serves only the cluster {id}")));
        }
        let prefix = if call.uri.path().starts_with("/kafka/") { "/kafka" } else { "" };
        let url = format!("{base}{prefix}/v3/clusters/{}", escape(&id));
        Ok(Self { cluster_id: id.to_string(), url, name: Some(format!("crn:///kafka={id}")) })
    }

    /// A member of a collection. `kind` is the singular, such as `topic`.
    pub(super) fn child(&self, kind: &str, id: &dyn Display) -> Self {
        let url = format!("{}/{kind}s/{}", self.url, escape(&id.to_string()));
        Self {
            cluster_id: self.cluster_id.clone(),
            url,
            name: self.name.as_ref().map(|name| format!("{name}/{kind}={id}")),
        }
    }

    /// A resource without an id. One that needs a query has no name.
    pub(super) fn join(&self, path: &str) -> Self {
        let name = self.name.as_ref().filter(|_| !path.contains('?')).map(|name| format!("{name}/{path}"));
        Self { cluster_id: self.cluster_id.clone(), url: format!("{}/{path}", self.url), name }
    }

    pub(super) fn link(self) -> Link {
        Link { related: self.url }
    }

    pub(super) fn resource(self, kind: &'static str) -> Resource {
        Resource {
            kind,
            metadata: ResourceMetadata { url: self.url, resource_name: self.name },
            cluster_id: self.cluster_id,
        }
    }
}

/// Encodes a segment of a path, or a value of a query.
pub(super) fn escape(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>().replace('+', "%20")
}

/// `DESCRIBE_CONFIGS` for `DescribeConfigs`, and `UNKNOWN` for an empty name.
pub(super) fn constant_name(name: &str) -> String {
    let mut constant = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !constant.is_empty() {
            constant.push('_');
        }
        constant.push(letter.to_ascii_uppercase());
    }
    if constant.is_empty() { "UNKNOWN".to_owned() } else { constant }
}

pub(super) fn reply_list<T: Serialize>(call: &Call, kind: &'static str, data: impl IntoIterator<Item = T>) -> Outcome {
    let data: Vec<T> = data.into_iter().take(MAX_ENTRIES + 1).collect();
    if data.len() > MAX_ENTRIES {
        let message = format!("the list has more than {MAX_ENTRIES} entries; request a part, or use the command line");
        return Err(ApiError::new(422, message));
    }
    let url = format!("{}{}", call.base_url(), call.uri.path_and_query().map_or("", |path| path.as_str()));
    call.reply(&List { kind, metadata: ListMetadata { url, next: None }, data })
}

/// `what` is the kind and the name of a resource.
pub(super) fn not_found(what: &str) -> ApiError {
    ApiError::new(404, format!("{what} does not exist"))
}

/// The id of the broker in the path.
pub(super) fn broker_id(call: &Call) -> Result<i32, ApiError> {
    call.param("broker").parse().map_err(|_| not_found(&format!("broker {}", call.param("broker"))))
}
