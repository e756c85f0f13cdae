// SPDX-License-Identifier: Apache-2.0
//! Wraps the client of the API server, so that no object that a tenant writes can harm the operator.
//!
//! The Kubernetes library parses a whole response at once. Without this layer, one deeply nested object would make a list of
//! all namespaces unreadable, and one object of 1 MB could take hundreds of megabytes as a tree. The layer looks at each object
//! alone, as text, before the library sees it. See docs/decisions/0032-tenants-are-not-trusted.md.

mod json;
mod object;

use std::collections::HashMap;
use std::sync::Arc;

use futures::TryStreamExt as _;
use http_body_util::{BodyExt as _, Either, StreamBody};
use hyper::body::{Bytes, Frame};
use hyper::header::CONTENT_TYPE;
use hyper::{Request, Response, StatusCode, Uri};
use kube::Client;
use kube::client::Body;
use kube::core::Status;
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tower::BoxError;

pub(crate) use self::json::measure;
use self::json::{ListPart, ListSplitter};
use self::object::ManagedFields;
pub(crate) use self::object::{MAX_MEMORY, TOO_LARGE};
use crate::planted::{Planted, PlantedBug};

/// The `limit` of a list whose caller reads all pages, as a watch does. Such a page has no managed fields, and has fewer objects
/// if they are large. A list with any other limit is complete up to that limit, or fails. The number is odd so that no other
/// caller chooses it by accident.
pub(crate) const PAGE_SIZE: u32 = 101;

/// Maximum memory of a parsed page with more than one object. All 15 watches list at the same time when the operator starts.
const MAX_PAGE_MEMORY: usize = 1 << 20;

/// Maximum memory of any other parsed list. The StatefulSets of the largest Cluster, with 200 brokers, need about 20 MiB.
const MAX_LIST_MEMORY: usize = 48 << 20;

/// An object with more bytes than this is large. A hundred concurrent calls hold at most 13 MiB of smaller ones.
const LARGE_OBJECT_BYTES: usize = 128 << 10;

/// Number of responses with large objects that are read at the same time. The API server accepts up to 3 MiB for one object.
const LARGE_RESPONSES: usize = 2;

/// The status of a response for which the [`Reservation`] of its request has no memory left.
pub(crate) const OVER_BUDGET: StatusCode = StatusCode::INSUFFICIENT_STORAGE;

/// An extension of a request. It is called with the memory of each object in the response before that object is parsed, and
/// returns whether the caller may hold that much more. The items of such a list have no managed fields.
pub(crate) type Reservation = Arc<dyn Fn(usize) -> bool + Send + Sync>;

/// What the calls of one client share.
struct Shared {
    large_responses: Semaphore,
    /// The `limit` of the next page, for the paths whose last page had large objects. Without it, the API server would prepare a
    /// full page for each of these objects. There is at most one entry for each watch.
    page_sizes: Mutex<HashMap<String, usize>>,
}

/// Returns a client that sends its requests through `inner`, and checks their names and their responses.
pub fn guard(inner: Client, planted: Planted) -> Client {
    if planted.has(PlantedBug::ObjectsParsedTogether) {
        return inner;
    }
    let namespace = inner.default_namespace().to_owned();
    let shared = Arc::new(Shared { large_responses: Semaphore::new(LARGE_RESPONSES), page_sizes: Mutex::default() });
    let service = tower::service_fn(move |request: Request<Body>| {
        let (inner, shared) = (inner.clone(), Arc::clone(&shared));
        async move {
            if !has_valid_names(&request) {
                return Ok(not_found()?.map(Either::Left));
            }
            if !has_parameter(request.uri(), "watch=true") {
                return Ok(call(request, &inner, &shared).await?.map(Either::Left));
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

/// The library inserts names into the URL without escaping them, so a name such as `?watch=1` or `../other` would change the
/// meaning of the request. The schemas reject such names, but older resources may still contain them.
fn has_valid_names(request: &Request<Body>) -> bool {
    let is_name = |segment: &str| {
        segment.starts_with(|first: char| first.is_ascii_alphanumeric())
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._:".contains(&byte))
    };
    // The library labels each request with its method. A read of one object has no parameters, and all others append their own `?`.
    let (uri, is_get) =
        (request.uri(), request.extensions().get::<&str>().is_some_and(|method| method.starts_with("get")));
    uri.path().split('/').skip(1).all(is_name) && !uri.query().is_some_and(|query| is_get || query.contains('?'))
}

fn not_found() -> Result<Response<Body>, BoxError> {
    let status = Status::failure("this is not a valid name of a Kubernetes object", "NotFound").with_code(404);
    Ok(Response::builder().status(StatusCode::NOT_FOUND).body(serde_json::to_vec(&status)?.into())?)
}

fn over_budget() -> Result<Read, BoxError> {
    let status = Status::failure("the operator cannot spare the memory for this response", "TooLarge");
    let body = serde_json::to_vec(&status.with_code(OVER_BUDGET.as_u16()))?;
    Ok(Read::Complete { response: Response::builder().status(OVER_BUDGET).body(body.into())?, memory: 0 })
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
async fn call(request: Request<Body>, inner: &Client, shared: &Shared) -> Result<Response<Body>, BoxError> {
    let full_page = format!("limit={PAGE_SIZE}");
    if !has_parameter(request.uri(), &full_page) {
        let reservation = request.extensions().get::<Reservation>().cloned();
        return match read(inner.send(request).await?, false, reservation, &shared.large_responses).await? {
            Read::Complete { response, .. } => Ok(response),
            Read::TooLarge { .. } => {
                Err(format!("these objects would need more than {} MiB of memory", MAX_LIST_MEMORY >> 20).into())
            }
        };
    }
    let (head, _) = request.into_parts();
    let mut limit = shared.page_sizes.lock().remove(head.uri.path()).unwrap_or(PAGE_SIZE as usize);
    loop {
        let mut request = Request::from_parts(head.clone(), Body::empty());
        *request.uri_mut() = head.uri.to_string().replace(&full_page, &format!("limit={limit}")).parse()?;
        match read(inner.send(request).await?, true, None, &shared.large_responses).await? {
            Read::Complete { response, memory } => {
                // A page that is too large is read twice, so the limit grows only if twice this page would fit.
                let next = if 2 * memory <= MAX_PAGE_MEMORY { 2 * limit } else { limit };
                if next < PAGE_SIZE as usize {
                    shared.page_sizes.lock().insert(head.uri.path().to_owned(), next);
                }
                return Ok(response);
            }
            Read::TooLarge { fitting } if fitting < limit => limit = fitting,
            Read::TooLarge { .. } => {
                return Err("the API server has ignored the limit of a list with large objects".into());
            }
        }
    }
}

enum Read {
    Complete {
        response: Response<Body>,
        memory: usize,
    },
    /// Only this number of objects at the beginning of the list, at least one, fits into memory.
    TooLarge {
        fitting: usize,
    },
}

/// Reads a single object or a list. Holds the original text of only one object at a time.
async fn read(
    response: Response<Body>,
    is_page: bool,
    reservation: Option<Reservation>,
    large: &Semaphore,
) -> Result<Read, BoxError> {
    if !has_objects(&response) {
        return Ok(Read::Complete { response, memory: 0 });
    }
    let (head, mut body) = response.into_parts();
    let (max_memory, fields) =
        if is_page { (MAX_PAGE_MEMORY, ManagedFields::Unused) } else { (MAX_LIST_MEMORY, ManagedFields::Wanted) };
    let (mut splitter, mut output, mut permit) = (ListSplitter::default(), Vec::new(), None);
    let (mut count, mut memory) = (0, 0);
    let fields_of_items = if reservation.is_some() { ManagedFields::Unused } else { fields };
    let may_hold = |bytes: usize| reservation.as_ref().is_none_or(|reserve| reserve(bytes));
    while let Some(frame) = body.frame().await {
        for part in splitter.push(&frame?.into_data().unwrap_or_default()) {
            match part {
                ListPart::Text(mut text) => output.append(&mut text),
                ListPart::Item(item) => {
                    let (mut item, needed) = object::limit(item, fields_of_items);
                    if !may_hold(needed) {
                        return over_budget();
                    }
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
        (output, memory) = object::limit(splitter.pending, fields);
        if !may_hold(memory) {
            return over_budget();
        }
    } else {
        output.append(&mut splitter.pending);
    }
    Ok(Read::Complete { response: Response::from_parts(head, output.into()), memory })
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Secret;

    use super::*;

    #[tokio::test]
    async fn a_name_cannot_change_the_meaning_of_a_request() {
        let finds_all = tower::service_fn(async |_| Ok::<_, BoxError>(Response::new(Body::from(b"{}".to_vec()))));
        let secrets =
            kube::Api::<Secret>::default_namespaced(guard(Client::new(finds_all, "shop"), Planted::default()));
        assert!(secrets.get_opt("orders.v1-password").await.unwrap().is_some());
        for name in ["?limit=9", "a?watch=1", "../../kafka/secrets/a", "a/..", "#", "%2e%2e", "."] {
            // The library rejects some of these names itself, and sends no request either.
            let found = secrets.get_opt(name).await;
            assert!(matches!(found, Ok(None) | Err(kube::Error::BuildRequest(_))), "{name}: {found:?}");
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
