// SPDX-License-Identifier: Apache-2.0
//! Decodes the records of a topic. If a schema lookup fails, the data stays undecoded and is returned with the reason,
//! and with whether a retry may help.

use std::sync::Arc;
use std::time::Duration;

use odradek_admin::records::{
    DecodeError, Decoded, DecodedRecord, Decoder, Lookup, OPTIONAL_LOOKUP_TIMEOUT, TopicMask, WriterSchema,
};
use odradek_admin::redrive::source_topic;
use odradek_client::ConsumedRecord;
use odradek_model::TopicName;
use odradek_records::{RecordPart, SchemaId};
use odradek_registry_formats::{Budget, Format, Notation, Schema};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::cache::{Entry, Key};
use crate::connection::Registry;
use crate::error::Error;
use crate::framing::{Frame, subject_of};
use crate::loader::{Loader, SMALL_RECORD_STEPS, check_unambiguous, in_time};

/// How long a schema is used without a request. An id keeps its meaning, but permissions change, and a registry for
/// development starts empty.
const SCHEMA_LIFETIME: Duration = Duration::from_mins(5);
/// How much longer a known schema is used if its lookup is late. A reader then waits for a second in each minute.
const LATE_LIFETIME: Duration = Duration::from_mins(1);
/// How long a failure is remembered. A reader then spends at most half of its time on a registry that hangs.
const FAILURE_LIFETIME: Duration = Duration::from_secs(10);
/// Failed lookups for the keys, or the values, of a reader in [`FAILURE_LIFETIME`]. Other binary formats, such as a time
/// in 8 bytes, can have another "id" in each record.
const MAX_FAILURES: usize = 100;
/// Confluent's `error_code`.
const SUBJECT_NOT_FOUND: i64 = 40401;

/// The decoder of one reader.
#[derive(Clone, Debug)]
pub struct TopicDecoder {
    registry: Registry,
    loader: Loader,
    caller: Option<Arc<str>>,
    /// By [`RecordPart`].
    subjects: [Arc<str>; 2],
    /// By [`RecordPart`].
    is_masked: [bool; 2],
    /// By [`RecordPart`].
    failures: Arc<Mutex<[Option<Failures>; 2]>>,
}

#[derive(Debug)]
struct Failures {
    count: usize,
    expires: Instant,
    /// Why no further schema is looked up.
    pause: Option<Error>,
}

impl TopicDecoder {
    /// A decoder for `TopicMask::with_decoder`. Sends no request until a record names a schema.
    pub fn shared(registry: Registry, loader: Loader, topic: &TopicName) -> Arc<dyn Decoder> {
        Arc::new(Self::new(registry, loader, topic))
    }

    /// As [`Self::shared`], for a mask that may hide fields. A masked part is not decoded if its id is ambiguous, so
    /// that the mask hides all of it.
    pub fn for_mask(registry: Registry, loader: Loader, topic: &TopicName, mask: &TopicMask) -> Arc<dyn Decoder> {
        Arc::new(Self {
            is_masked: [mask.hides_in_keys(), mask.hides_in_values()],
            ..Self::new(registry, loader, topic)
        })
    }

    /// Sends no request until a record names a schema.
    pub fn new(registry: Registry, loader: Loader, topic: &TopicName) -> Self {
        let subjects = RecordPart::ALL.map(|part| subject_of(topic, part).into());
        let caller = registry.caller.as_deref().map(Arc::from);
        Self { registry, loader, caller, subjects, is_masked: [false; 2], failures: Arc::default() }
    }

    /// A key or a value in [`Notation::Standard`], after [`Decoder::load_schemas`]; `None` if it names no schema. With JSON
    /// Schema these are the stored bytes, which need not be JSON. May block.
    ///
    /// # Errors
    /// Fails if the schema could not be loaded, or if the payload does not match it or is too complex to decode.
    pub fn decode_part(&self, record: &ConsumedRecord<'_>, part: RecordPart) -> Result<Option<Vec<u8>>, Error> {
        let Some((key, frame)) = &self.frames(record)[part as usize] else { return Ok(None) };
        let (schema, payload) = (self.loaded_schema(key, record.received)?, frame.payload());
        if schema.format() == Format::Json {
            return Ok(Some(payload.into_owned()));
        }
        self.loader
            .convert(|budget| Ok(Some(schema.decode_as(Notation::Standard, &payload, budget)?.to_string().into())))
    }

    /// As [`Decoder::load_schemas`], where `queue` can make the requests wait for their turn. If the schemas are known and
    /// only have to be confirmed, the lookup returns after [`OPTIONAL_LOOKUP_TIMEOUT`] at the latest.
    pub fn load_schemas_through(
        &self,
        record: &ConsumedRecord<'_>,
        queue: impl FnOnce(Lookup) -> Lookup,
    ) -> Option<Lookup> {
        let keys = self.frames(record).into_iter().flatten().map(|(key, _)| key);
        let received = record.received;
        let keys: Vec<Key> = keys.filter(|key| self.needs_lookup(key, received)).collect();
        let (decoder, wanted) = (!keys.is_empty()).then(|| (self.clone(), keys.clone()))?;
        let lookup = queue(Box::pin(async move {
            for key in wanted {
                // An earlier lookup may have loaded the schema, or found the registry down.
                if decoder.needs_lookup(&key, received) {
                    decoder.look_up(key).await;
                }
            }
        }));
        let loader = self.loader.clone();
        if !keys.iter().all(|key| loader.cache().get(key).is_some_and(|entry| entry.schema.is_ok())) {
            return Some(lookup);
        }
        Some(Box::pin(async move {
            // The lookup outlives a reader that waits for less than the timeout, or the next reader would begin again.
            _ = tokio::spawn(confirm(loader, keys, lookup)).await;
        }))
    }

    fn frames<'a>(&self, record: &ConsumedRecord<'a>) -> [Option<(Key, Frame<'a>)>; 2] {
        RecordPart::ALL.map(|part| {
            let frame = Frame::find(record, part)?;
            Some((
                Key {
                    caller: self.caller.clone(),
                    subject: Arc::clone(&self.subjects[part as usize]),
                    source: source_topic(record).map(|topic| Arc::from(subject_of(&topic, part))),
                    part: part as usize,
                    is_masked: self.is_masked[part as usize],
                    id: frame.id,
                },
                frame,
            ))
        })
    }

    /// Why this schema is not looked up at present.
    fn pause(&self, key: &Key) -> Option<Error> {
        self.failures.lock()[key.part].as_ref().filter(|failures| failures.expires > Instant::now())?.pause.clone()
    }

    fn needs_lookup(&self, key: &Key, received: Instant) -> bool {
        let is_fresh = self
            .loader
            .cache()
            .get(key)
            .is_some_and(|entry| entry.expires > Instant::now() && !entry.was_rejected_before(received));
        !is_fresh && self.pause(key).is_none()
    }

    async fn load(&self, key: &Key) -> Result<(Schema, usize), Error> {
        let (own, source) = (&*key.subject, key.source.as_deref());
        let found = self.registry.locate_for_record(own, source, key.id).await?;
        if key.is_masked {
            let hints: Vec<&str> = source.into_iter().chain([own]).collect();
            check_unambiguous(&self.registry, &hints, key.id, &found).await?;
        }
        self.loader.parse(&self.registry, found).await
    }

    async fn look_up(&self, key: Key) {
        let requested = Instant::now();
        let loaded = in_time(self.load(&key)).await;
        let (now, mut cache) = (Instant::now(), self.loader.cache());
        let (schema, bytes, expires) = match (loaded, cache.get(&key)) {
            (Ok((schema, bytes)), _) => (Ok(Arc::new(schema)), bytes, now + SCHEMA_LIFETIME),
            // Another reader has a newer result.
            (Err(error), Some(old)) if old.requested > requested && !error.affects_all_requests() => return,
            // An unknown id is looked up for each response of a broker, but counts as one failure until it expires.
            (Err(error), Some(old)) if old.schema.is_err() && old.expires > now && !error.affects_all_requests() => {
                (Err(error.shortened()), 0, old.expires)
            }
            (Err(error), old) => {
                self.count_failure(&key, &error);
                match old {
                    // Known schemas stay in use while the registry is down.
                    Some(old) if old.schema.is_ok() && error.affects_all_requests() => {
                        (old.schema.clone(), old.bytes, now + SCHEMA_LIFETIME)
                    }
                    _ => (Err(error.shortened()), 0, now + FAILURE_LIFETIME),
                }
            }
        };
        cache.insert(key, Entry { schema, bytes, expires, requested }, self.loader.max_bytes);
    }

    fn count_failure(&self, key: &Key, error: &Error) {
        let (now, mut failures) = (Instant::now(), self.failures.lock());
        let begin = |pause| Failures { count: 0, expires: now + FAILURE_LIFETIME, pause };
        if error.affects_all_requests() {
            failures.fill_with(|| Some(begin(Some(error.clone().shortened()))));
            return;
        }
        let recent = failures[key.part].take().filter(|failures| failures.expires > now);
        let failures = failures[key.part].insert(recent.unwrap_or_else(|| begin(None)));
        failures.count += 1;
        if failures.count >= MAX_FAILURES {
            let reason = format!("not looked up, since {MAX_FAILURES} other lookups have just failed");
            // A filter waits for a value. Binary keys are common, and would slow it down to ten records a second.
            let is_key = key.part == RecordPart::Key as usize;
            failures.pause = Some(if is_key { Error::Invalid(reason) } else { Error::Unavailable(reason) });
        }
    }

    fn loaded_schema(&self, key: &Key, received: Instant) -> Result<Arc<Schema>, Error> {
        let cached = self
            .loader
            .cache()
            .get(key)
            .filter(|entry| !entry.was_rejected_before(received))
            .map(|entry| (entry.schema.clone(), entry.expires));
        let missing =
            || Error::Unavailable("the lookup is late, or too many schemas are in use at the same time".to_owned());
        match cached {
            // The cause may have been repaired since then.
            Some((Err(error), expires)) if expires <= Instant::now() => Err(self.pause(key).unwrap_or(error)),
            Some((schema, _)) => schema,
            None => Err(self.pause(key).unwrap_or_else(missing)),
        }
    }

    fn decode_frame(
        &self,
        key: &Key,
        frame: &Frame<'_>,
        received: Instant,
        budget: &mut Budget,
    ) -> Result<Decoded, Error> {
        let schema = self.loaded_schema(key, received)?;
        let value = schema.decode(&frame.payload(), budget)?;
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let id = if let SchemaId::Number(id) = frame.id { Some(id) } else { None };
        Ok(Decoded { text, schema: WriterSchema { id, format: schema.format().name() } })
    }
}

/// Runs the lookup of known schemas. If it is late, it continues in the background, and the schemas stay in use.
async fn confirm(loader: Loader, keys: Vec<Key>, lookup: Lookup) {
    if timeout(OPTIONAL_LOOKUP_TIMEOUT, tokio::spawn(lookup)).await.is_err() {
        for key in &keys {
            loader.cache().prolong(key, Instant::now() + LATE_LIFETIME);
        }
    }
}

impl Decoder for TopicDecoder {
    fn load_schemas(&self, record: &ConsumedRecord<'_>) -> Option<Lookup> {
        self.load_schemas_through(record, |lookup| lookup)
    }

    fn decode(&self, record: &ConsumedRecord<'_>) -> DecodedRecord<'_> {
        let frames = self.frames(record);
        let decode_both = |budget: &mut Budget| {
            frames.each_ref().map(|frame| {
                let (key, frame) = frame.as_ref()?;
                Some(self.decode_frame(key, frame, record.received, budget).map_err(|error| DecodeError {
                    reason: format!("schema {}: {}", key.id, error.brief()),
                    is_retriable: error.affects_all_requests(),
                }))
            })
        };
        let mut budget = Budget::new(SMALL_RECORD_STEPS);
        let [key, value] = decode_both(&mut budget);
        if budget.remaining() > 0 {
            return DecodedRecord { key, value, memory: None };
        }
        let (memory, mut budget) = self.loader.reserve();
        let [key, value] = decode_both(&mut budget);
        DecodedRecord { key, value, memory: Some(memory) }
    }

    fn may_decode_keys(&self) -> Lookup<bool> {
        let (registry, subject) = (self.registry.clone(), Arc::clone(&self.subjects[RecordPart::Key as usize]));
        Box::pin(async move {
            // Unlike the list of versions, the request for the latest version (-1) also searches the other contexts.
            !in_time(registry.stored_version(&subject, -1))
                .await
                .is_err_and(|error| matches!(error, Error::Refused { code: SUBJECT_NOT_FOUND, .. }))
        })
    }
}
