// SPDX-License-Identifier: Apache-2.0
//! A poll of API v2, with or without a consumer instance.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use bytes::Bytes;
use odradek_admin::records::Lookup;
use odradek_client::ConsumedRecord;
use odradek_model::{Offset, TopicName, TopicPartition};
use tokio::time::Instant;

use super::page::{Encoder, Page};
use super::reader::{Next, Reader};
use crate::call::{self, Call};
use crate::error::ApiError;
use crate::formats::{Converter, Format, Renderer};
use crate::limits::Budget;

/// A poll that does not wait still reads this long over aborted or excluded records.
pub(crate) const SKIP_TIMEOUT: Duration = Duration::from_secs(1);

/// The result of [`poll`]. See [`Next`] for the other variants.
#[derive(Debug)]
pub(crate) enum Polled {
    /// `body` is a JSON array of `count` records, for [`respond`]. `next` has the positions that have moved.
    Records {
        body: Bytes,
        count: usize,
        next: BTreeMap<TopicPartition, Offset>,
    },
    OutOfRange(TopicPartition),
    Recreated,
    Deleted(TopicName),
}

/// Waits for records until the deadline. Returns those before a record that cannot be converted, and fails at that
/// record. Cancel safe.
pub(crate) async fn poll(
    call: &Call,
    reader: &mut Reader,
    positions: &BTreeMap<TopicPartition, Offset>,
    format: Format,
    max_bytes: usize,
    deadline: Instant,
) -> Result<Polled, ApiError> {
    let (mut positions, mut next) = (positions.clone(), BTreeMap::new());
    let skip_deadline = deadline.max(Instant::now() + SKIP_TIMEOUT);
    loop {
        let batches = match reader.next(call, &positions, max_bytes, deadline).await? {
            Next::Records(batches) => batches,
            Next::Empty => return Ok(Polled::Records { body: Bytes::from_static(b"[]"), count: 0, next }),
            Next::OutOfRange(partition) => return Ok(Polled::OutOfRange(partition)),
            Next::Recreated => return Ok(Polled::Recreated),
            Next::Deleted(topic) => return Ok(Polled::Deleted(topic)),
        };
        let encoder = Box::new(Renderers { converter: Converter::new(call), format, by_topic: BTreeMap::new() });
        let mut page = Page::new(call, Budget::Responses, encoder, max_bytes).fill(call, batches).await?;
        next.extend(page.next.clone());
        if page.count > 0 || Instant::now() >= skip_deadline {
            return Ok(Polled::Records { count: page.count, body: page.finish("[", "]"), next });
        }
        positions.append(&mut page.next);
    }
}

/// The response with the body of [`Polled::Records`].
pub(crate) fn respond(format: Format, body: Bytes) -> Response {
    call::respond_attached(StatusCode::OK, format.media_type(), body)
}

struct Renderers {
    converter: Converter,
    format: Format,
    by_topic: BTreeMap<TopicName, Renderer>,
}

impl Renderers {
    fn of(&mut self, topic: &TopicName) -> &Renderer {
        self.by_topic.entry(topic.clone()).or_insert_with(|| self.converter.renderer(topic, self.format))
    }
}

impl Encoder for Renderers {
    fn load_schemas(&mut self, partition: &TopicPartition, record: &ConsumedRecord<'_>) -> Option<Lookup> {
        self.of(&partition.topic).load_schemas(record)
    }

    fn encode(
        &mut self,
        partition: &TopicPartition,
        record: ConsumedRecord<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        self.of(&partition.topic).write(partition.partition, &record, out)
    }
}
