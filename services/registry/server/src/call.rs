// SPDX-License-Identifier: Apache-2.0
//! One request of the API: its parameters, and the steps that many operations share.

use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::{FromRequest, FromRequestParts as _, RawPathParams, Request};
use axum::http::header::CONTENT_TYPE;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use odradek_registry::{Deleted, Error, ErrorCode, Formats as _, Store, Subject, Tags, Version, VersionSelector};
use odradek_service::{LimitKey, Permit};
use serde_json::{Map, Value};
use tokio::time::timeout;

use crate::error::{ApiError, MEDIA_TYPE};
use crate::formats::BoundedFormats;
use crate::forwarding::{NEW_FIELDS_HEADER, Original};
use crate::instance::Instance;
use crate::permissions::{Access, Permissions};
use crate::query;

/// Timeout of a whole request. It is below the 30 s after which the least patient clients give up.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(28);
/// How long a list waits for its turn: a third of that.
const LIST_TIMEOUT: Duration = Duration::from_secs(9);
/// Memory that a request keeps without counting it, as for its body.
const MAX_UNCOUNTED_BYTES: usize = 64 << 10;
/// The memory for a subject while the brokers are asked about it: four copies of the longest name of a topic.
const SUBJECT_BYTES: usize = 1 << 10;

/// The result of an operation.
pub(crate) type Outcome = Result<Response, ApiError>;

/// A successful response with this JSON.
#[expect(clippy::unnecessary_wraps, reason = "it is the last expression of each operation")]
pub(crate) fn respond(body: impl Into<Value>) -> Outcome {
    Ok(text_response(body.into().to_string()))
}

pub(crate) fn text_response(body: impl Into<Bytes>) -> Response {
    ([(CONTENT_TYPE, MEDIA_TYPE)], body.into()).into_response()
}

/// What is known about a request before it is routed.
#[derive(Clone)]
pub(crate) struct Admission {
    pub(crate) permissions: Permissions,
    pub(crate) address: IpAddr,
    pub(crate) limit_key: LimitKey,
    /// The name in the prefix `/contexts/NAME`, or empty.
    pub(crate) context: String,
    /// With that prefix and the query.
    pub(crate) uri: Uri,
}

pub(crate) struct Call {
    pub(crate) instance: Arc<Instance>,
    pub(crate) permissions: Permissions,
    pub(crate) limit_key: LimitKey,
    pub(crate) original: Original,
    context: String,
    path: RawPathParams,
    query: Vec<(String, String)>,
    /// Why the store of this request may lack acknowledged writes.
    staleness: OnceLock<Error>,
}

impl FromRequest<Arc<Instance>> for Call {
    type Rejection = ApiError;

    async fn from_request(request: Request, instance: &Arc<Instance>) -> Result<Self, ApiError> {
        let malformed = |reason: String| ApiError::new(ErrorCode::BadRequest, reason);
        let (mut head, body) = request.into_parts();
        let path =
            RawPathParams::from_request_parts(&mut head, &()).await.map_err(|error| malformed(error.body_text()))?;
        let Admission { permissions, address, limit_key, context, uri } =
            head.extensions.remove().expect("each routed request is admitted");
        // An earlier layer has read the body within its limits.
        let body = axum::body::to_bytes(body, usize::MAX).await.map_err(|error| malformed(error.to_string()))?;
        let query = query::parse(uri.query().unwrap_or_default())?;
        let path_and_query = uri.path_and_query().map_or_default(ToString::to_string);
        Ok(Self {
            instance: Arc::clone(instance),
            permissions,
            limit_key,
            original: Original { address, method: head.method, path_and_query, headers: head.headers, body },
            context,
            path,
            query,
            staleness: OnceLock::new(),
        })
    }
}

impl Call {
    /// Runs the operation of this request.
    pub(crate) async fn complete(&self, operation: impl Future<Output = Outcome>) -> Outcome {
        let late = |_| ApiError::new(ErrorCode::Timeout, "The operation has timed out. A write may still take effect.");
        match (timeout(REQUEST_TIMEOUT, operation).await.map_err(late)?, self.staleness.get()) {
            // Clients retry a failure, but believe a 404.
            (Err(error), Some(cause)) if error.status == StatusCode::NOT_FOUND => Err(cause.clone().into()),
            (outcome, _) => outcome,
        }
    }

    /// A parameter of the path.
    pub(crate) fn segment(&self, name: &str) -> Option<&str> {
        self.path.iter().find(|(key, _)| *key == name).map(|(_, value)| value)
    }

    /// The values of a parameter of the query.
    pub(crate) fn parameters(&self, name: &'static str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// An empty parameter counts as absent.
    pub(crate) fn parameter(&self, name: &'static str) -> Option<&str> {
        self.parameters(name).find(|value| !value.is_empty())
    }

    /// Python's client sends `True`.
    pub(crate) fn flag(&self, name: &'static str) -> bool {
        self.parameter(name).is_some_and(|value| value.eq_ignore_ascii_case("true"))
    }

    pub(crate) fn has_header(&self, name: &str) -> bool {
        self.original.headers.get(name).is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"true"))
    }

    pub(crate) fn deleted(&self) -> Deleted {
        match (self.flag("deletedOnly"), self.flag("deleted")) {
            (true, _) => Deleted::Only,
            (false, true) => Deleted::Include,
            (false, false) => Deleted::Exclude,
        }
    }

    pub(crate) fn version(&self) -> Result<VersionSelector, Error> {
        VersionSelector::parse(self.segment("version").unwrap_or_default())
    }

    /// The part of a list that `offset` and `limit` select. A negative limit is none.
    pub(crate) fn page<I: IntoIterator>(&self, items: I) -> impl Iterator<Item = I::Item> + use<I> {
        let number = |name| self.parameter(name).and_then(|text| text.parse().ok());
        items.into_iter().skip(number("offset").unwrap_or(0)).take(number("limit").unwrap_or(usize::MAX))
    }

    /// A subject in the context of the path; without a name, that context.
    pub(crate) fn qualify(&self, name: Option<&str>) -> Result<Subject, Error> {
        Subject::parse_in(&self.context, name.unwrap_or_default())
    }

    /// The parameter `subjectPrefix`, or else `default`, in the context of the path.
    pub(crate) fn subject_prefix(&self, default: &str) -> Result<String, Error> {
        let prefix = self.parameters("subjectPrefix").next().unwrap_or(default);
        if self.context.is_empty() || prefix.starts_with(":.") {
            return Ok(prefix.to_owned());
        }
        Ok(format!("{}{}", self.qualify(None)?, prefix.trim_start_matches(":*:")))
    }

    /// A store with all acknowledged writes; or, while the brokers are unavailable, with those that were read.
    pub(crate) async fn store(&self) -> Result<Store, Error> {
        let log = &self.instance.log;
        let current = match log.problem().filter(|_| log.is_loaded()) {
            Some(problem) => Err(problem),
            None => log.catch_up().await,
        };
        match current {
            Err(error) if log.is_loaded() => {
                self.staleness.get_or_init(|| error);
                Ok(log.snapshot())
            }
            current => current,
        }
    }

    pub(crate) fn is_stale(&self) -> bool {
        self.staleness.get().is_some()
    }

    /// Fails if the store may lack acknowledged writes, unless `found` is an exact match for `wanted`.
    pub(crate) fn check_fallback(&self, wanted: &Subject, found: &Version) -> Result<(), Error> {
        self.staleness.get().filter(|_| !is_exact_match(wanted, found)).cloned().map_or(Ok(()), Err)
    }

    /// The store, and the subject of the path or the target of its alias, if the caller has this access to it.
    pub(crate) async fn open_subject(&self, access: Access) -> Result<(Store, Subject), ApiError> {
        let named = self.qualify(self.segment("subject"))?;
        let store = self.store().await?;
        let subject = store.resolve_alias(&named);
        self.permissions.require(access, &subject).await?;
        Ok((store, subject))
    }

    /// As [`Self::open_subject`], for a request that reads the version of the path.
    pub(crate) async fn open_version(&self) -> Result<(Store, Subject), ApiError> {
        let named = self.qualify(self.segment("subject"))?;
        let store = self.store().await?;
        let subject = store.resolve_alias_for_version(&named, self.version()?);
        self.permissions.require(Access::Read, &subject).await?;
        Ok((store, subject))
    }

    /// Counts memory that the request keeps while it waits. Fails at once, since a wait would keep the memory too.
    pub(crate) fn hold(&self, bytes: usize) -> Result<Option<Permit>, ApiError> {
        Ok((bytes > MAX_UNCOUNTED_BYTES).then(|| self.instance.held.try_acquire(&self.limit_key, bytes)).transpose()?)
    }

    /// Waits until the request may collect all subjects or versions.
    pub(crate) async fn list_turn(&self) -> Result<Permit, ApiError> {
        Ok(self.instance.lists.acquire(&self.limit_key, 1, LIST_TIMEOUT).await?)
    }

    /// The versions whose subjects the caller may read. Many of them count as a list.
    pub(crate) async fn readable<'a>(&self, versions: Vec<&'a Version>) -> Result<Vec<&'a Version>, ApiError> {
        let is_list = versions.len() * SUBJECT_BYTES > MAX_UNCOUNTED_BYTES;
        let _turn = if is_list { Some(self.list_turn().await?) } else { None };
        self.permissions.readable(versions, |version| &version.subject).await
    }

    /// Fails unless the caller may read all these subjects.
    pub(crate) async fn require_readable(&self, subjects: &[Subject]) -> Result<(), ApiError> {
        let _held = self.hold(subjects.len() * SUBJECT_BYTES)?;
        self.permissions.require_all(Access::Read, &subjects.iter().collect::<Vec<_>>()).await
    }

    /// Runs work on the body of the request on a worker thread.
    pub(crate) async fn compute<T: Send + 'static>(
        &self,
        work: impl Fn(&[u8], &mut BoundedFormats<'_>) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<T, ApiError> {
        let body = self.original.body.clone();
        self.instance.workers.run(&self.limit_key, body.len(), move |formats| work(&body, formats)).await
    }

    /// The text of a schema in the form that the parameter `format` asks for.
    pub(crate) async fn schema_text(&self, store: &Store, version: &Version) -> Result<String, ApiError> {
        let format = match (version.schema.schema_type.as_str(), self.parameter("format")) {
            ("PROTOBUF", Some(format)) if format.eq_ignore_ascii_case("serialized") => "serialized",
            ("PROTOBUF", Some(format)) if format.eq_ignore_ascii_case("ignore_extensions") => "ignore_extensions",
            ("AVRO", Some(format)) if format.eq_ignore_ascii_case("resolved") => "resolved",
            _ => return Ok(version.schema.text.to_string()),
        };
        if format == "resolved" {
            self.require_readable(&store.referenced_subjects(&version.subject, &version.schema)).await?;
        }
        let (store, version, bytes) = (store.clone(), version.clone(), version.schema.text.len());
        let print = move |formats: &mut BoundedFormats<'_>| {
            formats.formatted_text(&store.resolve(&version.subject, &version.schema)?, format)
        };
        self.instance.workers.run(&self.limit_key, bytes, print).await
    }

    /// The records and fields with one of the tags in the parameter `findTags`, where `*` stands for any tag.
    async fn find_tags(&self, store: &Store, version: &Version) -> Result<Value, ApiError> {
        let wanted: Vec<String> = self.parameters("findTags").map(str::to_owned).collect();
        let (store, version, bytes) = (store.clone(), version.clone(), version.schema.text.len());
        let find = move |formats: &mut BoundedFormats<'_>| -> Result<Value, Error> {
            let mut found = formats.tags(&store.resolve(&version.subject, &version.schema)?)?;
            found.retain(|tags| wanted.iter().any(|name| name == "*" || tags.names.contains(name)));
            Ok(found.iter().map(Tags::to_json).collect())
        };
        self.instance.workers.run(&self.limit_key, bytes, find).await
    }

    /// A version as JSON, with the text of [`Self::schema_text`]. Old Java clients fail on fields that they do not know.
    pub(crate) async fn describe(&self, store: &Store, version: &Version) -> Result<Map<String, Value>, ApiError> {
        let mut fields = version_fields(version, self.has_header(NEW_FIELDS_HEADER));
        if self.parameter("format").is_some() {
            fields.insert("schema".to_owned(), self.schema_text(store, version).await?.into());
        }
        if self.parameter("referenceFormat").is_some_and(|format| format.eq_ignore_ascii_case("qualified"))
            && let Some(references) = fields.get_mut("references")
        {
            *references = version.qualified_references();
        }
        if self.parameter("findTags").is_some() {
            fields.insert("schemaTags".to_owned(), self.find_tags(store, version).await?);
        }
        Ok(fields)
    }
}

/// Whether the store has found this version without falling back to another subject or context. Otherwise, a better
/// match may not have been read yet.
pub(crate) fn is_exact_match(wanted: &Subject, found: &Version) -> bool {
    found.subject == *wanted || (wanted.is_context() && found.subject.context() == wanted.context())
}

/// The fields of a version, optionally with those of Confluent's version 8.
pub(crate) fn version_fields(version: &Version, has_new_fields: bool) -> Map<String, Value> {
    let mut fields = version.to_json();
    if has_new_fields {
        fields.insert("guid".to_owned(), version.guid.to_string().into());
        fields.insert("schemaType".to_owned(), version.schema.schema_type.as_str().into());
        fields.insert("ts".to_owned(), version.timestamp_ms.into());
        fields.insert("deleted".to_owned(), version.deleted.into());
    }
    fields
}
