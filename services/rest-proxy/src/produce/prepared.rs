// SPDX-License-Identifier: Apache-2.0
//! Parses a whole request, charges it to the memory budget and encodes it, before passing any of its records to the
//! producer.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use odradek_client::{Delivery, Producer, ProducerOptions, Write};
use odradek_model::TopicName;
use odradek_records::{Compression, DecompressError, RecordPart, decompress};
use odradek_registry_client::ResolvedSchema;
use odradek_registry_formats::Notation;
use odradek_service::Permit;
use parking_lot::Mutex;

use super::request::{Encoding, MAX_REQUEST_BYTES, Request, Target, too_large};
use crate::call::Call;
use crate::error::{Api, ApiError};
use crate::formats::{Converter, Format};
use crate::limits::{Budget, MAX_BODY_BYTES};

/// A larger body is parsed on a blocking thread. This size takes 10 µs as one record, and 1 ms as thousands.
const MAX_INLINE_BYTES: usize = 16 << 10;
/// Encoding gives its thread to other requests after this time.
const ENCODING_SLICE: Duration = Duration::from_millis(10);
/// All slices of a request. The largest body takes about 1 s with a usual schema.
const ENCODING_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a request waits for memory: for its records, for its schemas, and for what the encoding adds.
const MAX_WAITS: usize = 3;
/// How often a producer gets renewed certificates: a copy for each request would slow down small writes.
const CONFIG_LIFETIME: Duration = Duration::from_secs(1);

/// Has no side effects, so it can be repeated.
pub(super) type Parser = Arc<dyn Fn(&[u8]) -> Result<Request, ApiError> + Send + Sync>;

/// The producer of a session, which ends with its credentials, and the time of its configuration.
#[derive(Default)]
struct SessionProducer(Mutex<Option<(Producer, Instant)>>);

/// Whether the body is compressed. Fails for other encodings.
pub(super) fn is_gzip(call: &Call) -> Result<bool, ApiError> {
    match &*call.header("content-encoding").unwrap_or_default().to_ascii_lowercase() {
        "" | "identity" | "utf-8" => Ok(false),
        "gzip" | "x-gzip" => Ok(true),
        _ => Err(ApiError::new(415, "this `Content-Encoding` is not supported; use gzip, or no compression")),
    }
}

pub(super) fn target_of(call: &Call, partition: Option<i32>) -> Result<Target, ApiError> {
    Ok(Target { topic: call.topic()?, partition, now: odradek_admin::position::now_ms() })
}

/// A request that counts in [`Budget::Records`].
pub(super) struct Prepared {
    pub(super) request: Request,
    /// In the order of [`Request::schemas`].
    pub(super) schemas: Vec<Arc<ResolvedSchema>>,
    /// `None` while no byte counts.
    permit: Option<Permit>,
}

impl Prepared {
    /// Checks all that the proxy can check without a broker.
    pub(super) async fn new(call: &Call, body: Bytes, parser: Parser) -> Result<Self, ApiError> {
        let (mut permit, mut waits) = (None, 0);
        loop {
            let mut prepared = Self { request: parse(call, &body, &parser).await?, schemas: Vec::new(), permit };
            let has_schemas = !prepared.request.schemas.is_empty();
            if prepared.try_count(call) && has_schemas {
                prepared = Box::pin(prepared.apply_schemas(call)).await?;
            }
            if prepared.uncounted_bytes() == 0 {
                return Ok(prepared);
            }
            if waits == MAX_WAITS {
                return Err(ApiError::new(429, "too many records are being written"));
            }
            let bytes = (prepared.request.bytes * if has_schemas { 2 } else { 1 }).min(MAX_REQUEST_BYTES);
            // Only the body waits: requests that hold a part of the budget would wait for each other.
            drop(prepared);
            (permit, waits) = (Some(call.account.acquire(Budget::Records, bytes).await?), waits + 1);
        }
    }

    /// Stops early, with [`Self::uncounted_bytes`], if the budget is full.
    async fn apply_schemas(mut self, call: &Call) -> Result<Self, ApiError> {
        let converter = Converter::new(call);
        while let Some(named) = self.request.schemas.get(self.schemas.len()) {
            let resolved = converter.resolve(&named.selector).await.and_then(|schema| match named.format {
                Some(format) if Format::of_schema(schema.format()) != Some(format) => Err(ApiError::new(
                    42205,
                    format!("schema {} is {}, not {}", schema.id, schema.format(), format.type_name()),
                )),
                _ => Ok(schema),
            });
            let schema = resolved.map_err(|error| {
                let uses_it =
                    |encoding| matches!(encoding, Some(Encoding::Schema(index)) if index == self.schemas.len());
                let record = self.request.drafts.iter().position(|draft| uses_it(draft.encodings[named.part as usize]));
                error.context(format!("record {}: schema of the {}", record.unwrap_or(0), named.part.name()))
            })?;
            // The cache may drop the schema while this request holds it.
            self.request.count(schema.bytes)?;
            if !self.try_count(call) {
                return Ok(self);
            }
            self.schemas.push(schema);
        }
        // Each API takes what it returns. In Avro's own notation, the decimal "12" is two bytes.
        let notation = if call.api == Api::Own { Notation::Plain } else { Notation::Standard };
        let (mut next, mut spent) = (0, Duration::ZERO);
        while next < self.request.drafts.len() {
            if spent > ENCODING_TIMEOUT {
                return Err(too_large(&format!("{} s for its conversion", ENCODING_TIMEOUT.as_secs())));
            }
            let slice = move || {
                let (started, mut index) = (Instant::now(), next);
                while index < self.request.drafts.len() && started.elapsed() < ENCODING_SLICE {
                    self.encode(index, notation).map_err(|error| error.context(format!("record {index}")))?;
                    index += 1;
                }
                Ok::<_, ApiError>((self, index, spent + started.elapsed()))
            };
            (self, next, spent) = call.account.compute(slice).await??;
            if !self.try_count(call) {
                return Ok(self);
            }
        }
        Ok(self)
    }

    fn encode(&mut self, index: usize, notation: Notation) -> Result<(), ApiError> {
        let draft = &mut self.request.drafts[index];
        let before = draft.record.memory_bytes();
        for part in RecordPart::ALL {
            let (Some(Encoding::Schema(schema)), Some(bytes)) = (draft.encodings[part as usize], draft.part(part))
            else {
                continue;
            };
            let schema = &self.schemas[schema];
            *bytes = schema.encode(notation, bytes).map_err(|error| {
                ApiError::new(42203, format!("the {} does not match schema {}: {error}", part.name(), schema.id))
            })?;
            // Readers would prefer the id in this header.
            draft.record.headers.retain(|(name, _)| name != part.header());
        }
        // Defaults can make `{}` as large as its schema.
        let growth = draft.record.memory_bytes().saturating_sub(before);
        self.request.count(growth)
    }

    fn uncounted_bytes(&self) -> usize {
        self.request.bytes.saturating_sub(self.permit.as_ref().map_or(0, Permit::amount))
    }

    /// Whether all bytes count now. Does not wait.
    fn try_count(&mut self, call: &Call) -> bool {
        let Ok(more) = call.account.try_acquire(Budget::Records, self.uncounted_bytes()) else { return false };
        match &mut self.permit {
            Some(permit) => permit.merge(more),
            None => self.permit = Some(more),
        }
        true
    }

    /// From here on the records are written, and count, also if the caller disconnects.
    pub(super) fn send(mut self, call: &Call, topic: &TopicName) -> Delivery {
        // The producer holds no schemas.
        if let Some(permit) = &mut self.permit {
            permit.shrink_to(self.request.drafts.iter().map(|draft| draft.record.memory_bytes()).sum());
        }
        let records = self.request.drafts.into_iter().map(|draft| (draft.partition, draft.record)).collect();
        let session = call.caller.state::<SessionProducer>();
        let mut slot = session.0.lock();
        let (producer, configured) = slot.get_or_insert_with(|| (start_producer(call), Instant::now()));
        if configured.elapsed() > CONFIG_LIFETIME {
            producer.set_config(call.caller.config());
            *configured = Instant::now();
        }
        producer.send(Write::new(topic.clone(), records).holding(self.permit))
    }
}

async fn parse(call: &Call, body: &Bytes, parser: &Parser) -> Result<Request, ApiError> {
    let (body, parser) = (body.clone(), Arc::clone(parser));
    if !is_gzip(call)? {
        return scan(call, body.len(), move || parser(&body)).await?;
    }
    // The decompressed body is part of the memory of the computation.
    let work = move || match decompress(Compression::Gzip, &body, MAX_BODY_BYTES) {
        Ok(body) => parser(&body),
        Err(DecompressError::TooLarge { limit }) => Err(too_large(&format!("{} MiB after decompression", limit >> 20))),
        Err(error) => Err(ApiError::bad_request(error)),
    };
    call.account.compute(work).await?
}

/// Runs work that is linear in the size of a body.
pub(super) async fn scan<T: Send + 'static>(
    call: &Call,
    body_bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    if body_bytes <= MAX_INLINE_BYTES { Ok(work()) } else { call.account.compute(work).await }
}

fn start_producer(call: &Call) -> Producer {
    let producer = Producer::new(call.caller.config(), ProducerOptions::default());
    #[cfg(feature = "planted-bugs")]
    if call.proxy.options.planted.has(crate::PlantedBug::ProducerIdKept) {
        producer.plant(odradek_client::PlantedBug::ProducerIdKept);
    }
    producer
}
