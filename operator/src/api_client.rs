// SPDX-License-Identifier: Apache-2.0
//! Wraps the client of the API server, so that no object that somebody else writes can harm the operator.
//!
//! The Kubernetes library parses a whole response at once. Without this layer, one deeply nested object would make a list of
//! all namespaces unreadable, and one object of 1 MB could take hundreds of megabytes as a tree. The layer looks at each object
//! alone, as text, before the library sees it. See docs/decisions/0032-tenants-are-not-trusted.md.

mod json;
mod object;

use std::sync::Arc;

use futures::TryStreamExt as _;
use http_body_util::{BodyExt as _, Either, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response, StatusCode, Uri};
use kube::Client;
use kube::client::Body;
use kube::core::Status;
use tokio::sync::Semaphore;
use tower::BoxError;

pub(crate) use self::json::measure;
use self::json::{ListPart, ListSplitter};
use self::object::ManagedFields;
pub(crate) use self::object::TOO_LARGE;
use crate::planted::{Planted, PlantedBug};

/// The `limit` of a list whose caller reads all pages, as a watch does. Such a page has no managed fields, and has fewer objects
/// if they are large. A list with any other limit is complete up to that limit, or fails.
pub(crate) const PAGE_SIZE: u32 = 101;

/// Maximum memory of a parsed page with more than one object. All 15 watches list at the same time when the operator starts.
const MAX_PAGE_MEMORY: usize = 1 << 20;

/// Maximum memory of any other parsed list. The StatefulSets of the largest Cluster, with 200 brokers, need about 20 MiB.
const MAX_LIST_MEMORY: usize = 48 << 20;

/// An object with more bytes than this is large. A hundred concurrent calls hold at most 13 MiB of smaller ones.
const LARGE_OBJECT_BYTES: usize = 128 << 10;

/// Number of responses with large objects that are read at the same time. The API server accepts up to 3 MiB for one object.
const LARGE_RESPONSES: usize = 2;

/// Returns a client that sends its requests through `inner`, and checks their names and their responses.
pub fn guard(inner: Client, planted: Planted) -> Client {
    if planted.has(PlantedBug::ObjectsParsedTogether) {
        return inner;
    }
    let (namespace, large) = (inner.default_namespace().to_owned(), Arc::new(Semaphore::new(LARGE_RESPONSES)));
    let service = tower::service_fn(move |request: Request<Body>| {
        let (inner, large) = (inner.clone(), Arc::clone(&large));
        async move {
            if !has_valid_names(request.uri()) {
                return Ok(not_found()?.map(Either::Left));
            }
            if !has_parameter(request.uri(), "watch=true") {
                return Ok(call(request, &inner, &large).await?.map(Either::Left));
            }
            let response = inner.send(request).await?;
            if !has_objects(&response) {
                return Ok(response.map(Either::Left));
            }
            let mut line = Vec::new();
            let filter = move |chunk: Bytes| Frame::data(Bytes::from(filter_events(&chunk, &mut line)));
            Ok::<_, BoxError>(
                response.map(|body| Either::Right(StreamBody::new(body.into_data_stream().map_ok(filter)))),
            )
        }
    });
    Client::new(service, namespace)
}

/// The library inserts names into the URL without escaping them, and then appends `?` and its own parameters. A name such as
/// `?watch=1` or `../other` would change the meaning of the request. The schemas reject such names, but older resources may
/// still contain them.
fn has_valid_names(uri: &Uri) -> bool {
    let is_name = |segment: &str| {
        segment.starts_with(|first: char| first.is_ascii_alphanumeric())
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte))
    };
    uri.path().split('/').skip(1).all(is_name) && !uri.query().is_some_and(|query| query.contains('?'))
}

fn not_found() -> Result<Response<Body>, BoxError> {
    let status = Status::failure("this is not a valid name of a Kubernetes object", "NotFound").with_code(404);
    Ok(Response::builder().status(StatusCode::NOT_FOUND).body(serde_json::to_vec(&status)?.into())?)
}

fn has_parameter(uri: &Uri, parameter: &str) -> bool {
    uri.query().is_some_and(|query| query.split('&').any(|found| found == parameter))
}

fn has_objects(response: &Response<Body>) -> bool {
    let content_type = response.headers().get(CONTENT_TYPE);
    response.status().is_success()
        && content_type.is_some_and(|found| found.as_bytes().starts_with(b"application/json"))
}

/// Returns the events of a watch that this chunk completes. Each event is one line; `line` keeps the incomplete one.
fn filter_events(chunk: &[u8], line: &mut Vec<u8>) -> Vec<u8> {
    let mut events = Vec::new();
    for part in chunk.split_inclusive(|byte| *byte == b'\n') {
        line.extend_from_slice(part);
        if line.ends_with(b"\n") {
            let mut event = std::mem::take(line);
            if let Some(range) = json::member(&event, "object") {
                let (object, _) = object::limit(event[range.clone()].to_vec(), ManagedFields::Unused);
                event = [&event[..range.start], &object, &event[range.end..]].concat();
            }
            events.append(&mut event);
        }
    }
    events
}

/// Sends any request other than a watch. Asks for fewer objects as long as a page is too large.
async fn call(mut request: Request<Body>, inner: &Client, large: &Semaphore) -> Result<Response<Body>, BoxError> {
    let full_page = format!("limit={PAGE_SIZE}");
    let page = has_parameter(request.uri(), &full_page).then(|| (request.uri().to_string(), request.headers().clone()));
    loop {
        let response = inner.send(request).await?;
        if !has_objects(&response) {
            return Ok(response);
        }
        let (head, body) = response.into_parts();
        match (read(body, page.is_some(), large).await?, &page) {
            (Read::Complete(json), _) => return Ok(Response::from_parts(head, json.into())),
            // Each round asks for fewer objects than the last one has received, and a single object always fits.
            (Read::TooLarge { fitting }, Some((uri, headers))) => {
                request = Request::get(uri.replace(&full_page, &format!("limit={fitting}"))).body(Body::empty())?;
                request.headers_mut().clone_from(headers);
            }
            (Read::TooLarge { .. }, None) => {
                return Err(
                    format!("these objects would need more than {} MiB of memory", MAX_LIST_MEMORY >> 20).into()
                );
            }
        }
    }
}

enum Read {
    Complete(Vec<u8>),
    /// Only this number of objects at the beginning of the list, at least one, fits into memory.
    TooLarge {
        fitting: usize,
    },
}

/// Reads a single object or a list. Holds the original text of only one object at a time.
async fn read(mut body: Body, is_page: bool, large: &Semaphore) -> Result<Read, BoxError> {
    let (max_memory, fields) =
        if is_page { (MAX_PAGE_MEMORY, ManagedFields::Unused) } else { (MAX_LIST_MEMORY, ManagedFields::Wanted) };
    let (mut splitter, mut output, mut permit) = (ListSplitter::default(), Vec::new(), None);
    let (mut count, mut memory) = (0, 0);
    while let Some(frame) = body.frame().await {
        for part in splitter.push(&frame?.into_data().unwrap_or_default()) {
            match part {
                ListPart::Text(mut text) => output.append(&mut text),
                ListPart::Item(item) => {
                    let (mut item, needed) = object::limit(item, fields);
                    memory += needed;
                    if memory > max_memory && count > 0 {
                        return Ok(Read::TooLarge { fitting: count });
                    }
                    count += 1;
                    output.append(&mut item);
                }
            }
        }
        if splitter.pending.len() <= LARGE_OBJECT_BYTES {
            permit = None;
        } else if permit.is_none() {
            permit = Some(large.acquire().await?);
        }
    }
    if count == 0 {
        return Ok(Read::Complete(object::limit(splitter.pending, fields).0));
    }
    output.append(&mut splitter.pending);
    Ok(Read::Complete(output))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_change_the_meaning_of_a_request() {
        let is_valid = |name| {
            let secrets = kube::core::Request::new("/api/v1/namespaces/shop/secrets");
            has_valid_names(secrets.get(name, &kube::api::GetParams::default()).unwrap().uri())
        };
        assert!(is_valid("orders.v1-password"));
        for name in ["?limit=9", "a?watch=1", "../../kafka/secrets/a", "a/..", "#", "%2e%2e", "."] {
            assert!(!is_valid(name), "{name}");
        }
    }

    #[test]
    fn an_event_is_passed_on_as_soon_as_its_line_is_complete() {
        let mut line = Vec::new();
        assert!(filter_events(br#"{"type":"ADDED","object":{"metadata":{"managedFi"#, &mut line).is_empty());
        let events = filter_events(b"elds\":[{}],\"name\":\"a\"}}}\n{\"type\"", &mut line);
        assert_eq!(events, b"{\"type\":\"ADDED\",\"object\":{\"metadata\":{\"managedFields\":null,\"name\":\"a\"}}}\n");
    }
}
