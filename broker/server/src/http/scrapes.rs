// SPDX-License-Identifier: Apache-2.0
//! Answers `/metrics`: chooses format and compression, and bounds the threads and the memory that scrapers can use.
use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use hyper::header::{ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue, VARY};
use hyper::{HeaderMap, Response, StatusCode};
use odradek_net::eviction::Eviction;
use odradek_net::turns::Turns;
use odradek_net::{CloseReason, Flow};
use odradek_platform::threads::{ThreadPool, finished};
use parking_lot::Mutex;

use crate::collector::{Collector, Format, gzip};

/// Maximum scrapes that wait or run. No other connection displaces theirs, so they get only an eighth of the port's
/// connections. At tens of milliseconds each, the last one ends within the default timeout of Prometheus, 10 s.
const MAX_PENDING: usize = 64;
/// The same for one address. Each Prometheus server behind the address has one scrape at a time.
const MAX_PENDING_PER_ADDRESS: usize = 16;
/// The part of [`MAX_PENDING`] that is only for addresses without a pending scrape, so that a few hosts cannot use all.
const RESERVED_PENDING: usize = 32;
/// Maximum responses in memory that scrapers have not read: four times those of two Prometheus servers.
const MAX_UNREAD: usize = 8;
/// Maximum bytes of these responses, unless the newest one alone is larger. Without gzip, one has about 4 MB with 50,000
/// series of short names, and up to 44 MB with 10,000 pairs of a group and a topic whose ids have 255 bytes.
const MAX_UNREAD_BYTES: usize = 32 << 20;

pub struct Scrapes {
    collector: Arc<Collector>,
    pending: PendingScrapes,
    /// Allows one scrape at a time. Addresses take turns, since a scrape can take tens of milliseconds.
    turns: Arc<Turns<Flow>>,
    /// Not a blocking thread of the runtime: all of those may wait for a slow disk.
    thread: ThreadPool,
    /// The oldest first.
    unread: Mutex<VecDeque<Weak<Body>>>,
}

/// The source of each scrape that waits or runs.
#[derive(Default)]
struct PendingScrapes(Mutex<Vec<Flow>>);

/// Counts as one of the [`PendingScrapes`] until it is dropped.
struct PendingScrape<'a> {
    all: &'a PendingScrapes,
    source: &'a Flow,
}

impl PendingScrapes {
    /// Counts a scrape. `None` if a limit is reached.
    fn admit<'a>(&'a self, source: &'a Flow) -> Option<PendingScrape<'a>> {
        let mut sources = self.0.lock();
        let of_source = sources.iter().filter(|other| *other == source).count();
        let max = if of_source == 0 { MAX_PENDING } else { MAX_PENDING - RESERVED_PENDING };
        if of_source >= MAX_PENDING_PER_ADDRESS || sources.len() >= max {
            return None;
        }
        sources.push(source.clone());
        Some(PendingScrape { all: self, source })
    }
}

impl Drop for PendingScrape<'_> {
    fn drop(&mut self) {
        let mut sources = self.all.0.lock();
        if let Some(position) = sources.iter().position(|source| source == self.source) {
            sources.swap_remove(position);
        }
    }
}

/// The body of a response, until it is written.
struct Body {
    bytes: Vec<u8>,
    /// Closes its connection.
    eviction: Arc<Eviction>,
}

struct SharedBody(Arc<Body>);

impl AsRef<[u8]> for SharedBody {
    fn as_ref(&self) -> &[u8] {
        &self.0.bytes
    }
}

impl Scrapes {
    /// Answers with the series of `collector`.
    pub fn new(collector: Arc<Collector>) -> Self {
        Self {
            collector,
            pending: PendingScrapes::default(),
            turns: Turns::new(1),
            thread: ThreadPool::new("scrape", 1),
            unread: Mutex::default(),
        }
    }

    /// The response to a request with these headers. `eviction` closes its connection.
    pub(super) async fn respond(
        &self,
        headers: &HeaderMap,
        caller: IpAddr,
        eviction: &Arc<Eviction>,
    ) -> Response<Bytes> {
        let (format, is_compressed) = (preferred_format(headers), accepts_gzip(headers));
        let source = Flow::new(None, caller);
        let Some(_pending) = self.pending.admit(&source) else {
            let mut response = Response::new(Bytes::from_static(b"too many concurrent scrapes; try again later\n"));
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
            return response;
        };
        let turn = self.turns.acquire(&source).await;
        let collector = Arc::clone(&self.collector);
        let scrape = self.thread.run(move || {
            let _turn = turn;
            let text = collector.scrape(format);
            if is_compressed { gzip(&text) } else { text.into_bytes() }
        });
        let body = Arc::new(Body { bytes: finished(scrape).await, eviction: Arc::clone(eviction) });
        limit_unread(&mut self.unread.lock(), &body);
        let mut response = Response::new(Bytes::from_owner(SharedBody(body)));
        let content_type = match format {
            Format::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        };
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        response.headers_mut().insert(VARY, HeaderValue::from_static("Accept, Accept-Encoding"));
        if is_compressed {
            response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    }
}

/// Adds a body, and closes the connections of the oldest ones beyond the limits. The new body always stays, so that
/// clients that read nothing cannot keep a scraper out.
fn limit_unread(unread: &mut VecDeque<Weak<Body>>, body: &Arc<Body>) {
    let mut older: VecDeque<Arc<Body>> = unread.iter().filter_map(Weak::upgrade).collect();
    let mut bytes: usize = older.iter().chain([body]).map(|body| body.bytes.len()).sum();
    while (older.len() >= MAX_UNREAD || bytes > MAX_UNREAD_BYTES)
        && let Some(oldest) = older.pop_front()
    {
        bytes -= oldest.bytes.len();
        oldest.eviction.evict(CloseReason::SlowReader);
    }
    *unread = older.iter().chain([body]).map(Arc::downgrade).collect();
}

/// Every scraper reads Prometheus' format, also one that prefers Protocol Buffers.
fn preferred_format(headers: &HeaderMap) -> Format {
    let open_metrics = weight(headers, &ACCEPT, "application/openmetrics-text").unwrap_or(0.0);
    let plain = weight(headers, &ACCEPT, "text/plain").unwrap_or(0.0);
    if open_metrics > 0.0 && open_metrics >= plain { Format::OpenMetrics } else { Format::Prometheus }
}

fn accepts_gzip(headers: &HeaderMap) -> bool {
    weight(headers, &ACCEPT_ENCODING, "gzip").is_some_and(|weight| weight > 0.0)
}

/// The highest weight that a header gives to a choice (RFC 9110, section 12.4.2); `None` if it does not name it.
fn weight(headers: &HeaderMap, name: &HeaderName, choice: &str) -> Option<f32> {
    let weight_of = |item: &str| {
        let mut parts = item.split(';').map(str::trim);
        parts.next().filter(|named| named.eq_ignore_ascii_case(choice))?;
        parts.find_map(|parameter| parameter.strip_prefix("q=")).map_or(Some(1.0), |weight| weight.parse().ok())
    };
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).filter_map(weight_of).reduce(f32::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(name: HeaderName, value: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(name, HeaderValue::from_static(value))])
    }

    #[test]
    fn pending_scrapes_are_limited_and_a_few_addresses_cannot_use_all() {
        let pending = PendingScrapes::default();
        let sources: Vec<Flow> = (0..100).map(|host| Flow::new(None, IpAddr::from([10, 0, 0, host]))).collect();
        let flood = |source| (0..100).filter_map(|_| pending.admit(source)).collect::<Vec<_>>();
        let admitted: Vec<_> = sources.iter().map(flood).collect();
        let counts: Vec<usize> = admitted.iter().map(Vec::len).collect();
        assert_eq!(counts[..4], [16, 16, 1, 1]);
        assert_eq!(counts.iter().sum::<usize>(), MAX_PENDING);
        drop(admitted);
        assert_eq!(flood(&sources[99]).len(), MAX_PENDING_PER_ADDRESS);
    }

    /// The positions of the responses whose connections are closed, if none of these sizes in MiB is read.
    fn evicted(sizes: &[usize]) -> Vec<usize> {
        let body = |size: &usize| Arc::new(Body { bytes: vec![0; size << 20], eviction: Arc::default() });
        let (bodies, mut unread) = (sizes.iter().map(body).collect::<Vec<_>>(), VecDeque::new());
        for body in &bodies {
            limit_unread(&mut unread, body);
        }
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        let is_evicted = |at: &usize| std::pin::pin!(bodies[*at].eviction.requested()).poll(&mut context).is_ready();
        (0..bodies.len()).filter(is_evicted).collect()
    }

    #[test]
    fn unread_responses_are_limited_by_number_and_bytes_and_the_newest_stays() {
        assert_eq!(evicted(&[1; 9]), [0]);
        assert_eq!(evicted(&[16, 15, 1, 1]), [0]);
        assert_eq!(evicted(&[1, 1, 40]), [0, 1]);
        assert_eq!(evicted(&[40, 1, 1]), [0]);
    }

    #[test]
    fn the_format_with_the_higher_weight_is_chosen() {
        let format = |accept| preferred_format(&headers(ACCEPT, accept));
        let prometheus_2 = "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,\
                            text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
        assert_eq!(format(prometheus_2), Format::OpenMetrics);
        assert_eq!(format("text/plain;version=0.0.4;q=0.6, application/openmetrics-text; q=0.5"), Format::Prometheus);
        for other in ["*/*", "application/vnd.google.protobuf", "application/openmetrics-text;q=0", ";q=,,q=x"] {
            assert_eq!(format(other), Format::Prometheus, "{other}");
        }
        assert_eq!(preferred_format(&HeaderMap::new()), Format::Prometheus);
    }

    #[test]
    fn gzip_is_used_only_if_it_is_accepted() {
        let accepts = |encodings| accepts_gzip(&headers(ACCEPT_ENCODING, encodings));
        assert!(accepts("gzip") && accepts("zstd, GZIP;q=0.5"));
        assert!(!accepts("identity") && !accepts("gzip;q=0") && !accepts_gzip(&HeaderMap::new()));
    }
}
