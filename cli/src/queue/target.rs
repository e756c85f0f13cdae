// SPDX-License-Identifier: Apache-2.0
//! Builds the HTTP request that delivers a job. Record headers are untrusted, so only a few keep their names in the
//! request: a producer cannot set `Authorization`, `Host` or `Content-Length`.
use std::fmt::Write as _;

use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Uri};
use odradek_client::{ConsumedRecord, Job};

/// They describe the body, or continue a trace.
const UNCHANGED_HEADERS: [&str; 4] = ["content-type", "content-encoding", "traceparent", "tracestate"];
/// Bounds of the key and the headers of a record. Servers commonly refuse more than 100 headers, or 8 KiB in all.
const MAX_HEADERS: usize = 64;
const MAX_HEADER_BYTES: usize = 6 << 10;

pub(super) struct Target {
    pub(super) url: Uri,
    /// They replace those of a job.
    pub(super) headers: HeaderMap,
}

impl Target {
    pub(super) fn request(&self, job: &Job, record: &ConsumedRecord<'_>) -> Request<Bytes> {
        let mut headers = record_headers(record);
        headers.entry(CONTENT_TYPE).or_insert(HeaderValue::from_static("application/octet-stream"));
        headers.insert("odradek-topic", percent_encode(job.partition().topic.as_str().as_bytes()));
        headers.insert("odradek-partition", job.receipt.partition.into());
        headers.insert("odradek-offset", record.offset.into());
        headers.insert("odradek-timestamp", record.timestamp.into());
        headers.insert("odradek-delivery-count", job.delivery_count.into());
        headers.extend(self.headers.clone());
        let body = Bytes::copy_from_slice(record.value.unwrap_or_default());
        // hyper omits it for an empty body, which some servers refuse with 411.
        headers.insert("content-length", body.len().into());
        let mut request = Request::new(body);
        (*request.method_mut(), *request.uri_mut(), *request.headers_mut()) = (Method::POST, self.url.clone(), headers);
        request
    }
}

/// Those that describe the body come first, so that other ones cannot displace them.
fn record_headers(record: &ConsumedRecord<'_>) -> HeaderMap {
    const OTHER: &str = "odradek-header-";
    let named = || {
        record.headers.iter().map(|header| {
            let name = String::from_utf8_lossy(header.key).to_ascii_lowercase();
            let name = match name.strip_prefix("ce_") {
                Some(attribute) => format!("ce-{attribute}"),
                None if UNCHANGED_HEADERS.contains(&name.as_str()) => name,
                None => format!("{OTHER}{name}"),
            };
            (name, header.value.unwrap_or_default())
        })
    };
    let key = record.key.map(|key| ("odradek-key".to_owned(), key));
    let others = named().filter(|(name, _)| name.starts_with(OTHER));
    let (mut headers, mut bytes, mut omitted) = (HeaderMap::new(), 0, 0_usize);
    for (name, value) in named().filter(|(name, _)| !name.starts_with(OTHER)).chain(key).chain(others) {
        let is_unchanged = UNCHANGED_HEADERS.contains(&name.as_str());
        let value = if is_unchanged { HeaderValue::from_bytes(value).ok() } else { Some(percent_encode(value)) };
        let value =
            value.filter(|value| headers.len() < MAX_HEADERS && bytes + name.len() + value.len() <= MAX_HEADER_BYTES);
        let (Ok(header), Some(value)) = (HeaderName::try_from(&name), value) else {
            omitted += 1;
            continue;
        };
        bytes += name.len() + value.len();
        if name.starts_with(OTHER) {
            headers.append(header, value);
        } else {
            headers.insert(header, value);
        }
    }
    if omitted > 0 {
        headers.insert("odradek-omitted-headers", omitted.into());
    }
    headers
}

/// As in the HTTP binding of CloudEvents, "HTTP Header Values".
fn percent_encode(bytes: &[u8]) -> HeaderValue {
    let mut text = String::new();
    for &byte in bytes {
        if byte.is_ascii_graphic() && !matches!(byte, b'"' | b'%') {
            text.push(byte.into());
        } else {
            let _ = write!(text, "%{byte:02X}");
        }
    }
    HeaderValue::try_from(text).expect("the text is visible ASCII")
}
