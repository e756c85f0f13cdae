// SPDX-License-Identifier: Apache-2.0
//! The properties that `tests/fuzz` checks for the parsers. The tree that `serde_json` parses serves as the reference.

use axum::http::{HeaderMap, HeaderValue};
use odradek_model::TopicName;
use serde_json::Value;

use super::request::{MAX_REQUEST_BYTES, Request, Target};
use super::v3_parser::{ObjectEnd, parse_batch, parse_record};
use super::{plain, v2};
use crate::formats::{Format, check_json, render_without_schema};
use crate::options::Dialect;

/// Reads the bytes as the body of each kind of write, as a header of a CloudEvent, and as a stored value.
pub fn fuzz_write(body: &[u8]) {
    let target = Target { topic: TopicName::new("fuzz").expect("the name is valid"), partition: None, now: 0 };
    let tree = serde_json::from_slice::<Value>(body).ok();
    let v2 = Format::ALL.map(|format| v2::parse(&target, format, Dialect::Confluent, body));
    for request in v2.iter().chain(&[parse_record(&target, body), parse_batch(&target, body)]).flatten() {
        assert!(check_json(body).is_ok(), "a body that is not JSON is accepted");
        check_memory(request);
    }
    if let (Ok(request), Some(tree)) = (&v2[Format::Json as usize], &tree) {
        // Of a repeated member the tree has only the last one.
        let expected = tree["records"].as_array().map_or(&[][..], Vec::as_slice);
        for (draft, record) in request.drafts[request.drafts.len() - expected.len()..].iter().zip(expected) {
            let stored = draft.record.value.as_deref().unwrap_or(b"null");
            assert_eq!(serde_json::from_slice::<Value>(stored).ok().as_ref(), Some(&record["value"]));
        }
    }
    let mut event = HeaderMap::new();
    if let Ok(value) = HeaderValue::from_bytes(body) {
        event.insert("ce-partitionkey", value);
    }
    for media_type in [plain::LINES, plain::EVENT, plain::EVENT_BATCH] {
        for headers in [&HeaderMap::new(), &event] {
            plain::parse(&target, &plain::Parameters::default(), media_type, headers, body)
                .iter()
                .for_each(check_memory);
        }
    }
    let (text, mut bytewise) = (body.trim_ascii(), ObjectEnd::default());
    let end = ObjectEnd::default().find(text);
    assert_eq!(text.chunks(1).position(|chunk| bytewise.find(chunk).is_some()).map(|index| index + 1), end);
    assert!(tree.is_none_or(|tree| !tree.is_object()) || end == Some(text.len()), "a stream splits an object");
    for format in [Format::Binary, Format::Text, Format::Json] {
        let Some(json) = render_without_schema(format, body) else { continue };
        assert!(check_json(&[b"{\"value\":", &json[..], b"}"].concat()).is_ok(), "a value breaks its response");
        let read = format.parse(&String::from_utf8_lossy(&json)).expect("a rendered value can be written");
        assert_eq!(read.as_deref().unwrap_or(b"null"), body);
    }
}

fn check_memory(request: &Request) {
    let held = request.drafts.iter().map(|draft| draft.record.memory_bytes()).sum();
    assert!((held..=MAX_REQUEST_BYTES).contains(&request.bytes), "{held} bytes count as {}", request.bytes);
}
