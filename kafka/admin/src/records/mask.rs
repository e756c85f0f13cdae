// SPDX-License-Identifier: Apache-2.0
//! Masks hide parts of records. Filters, previews, downloads and copies only ever receive a [`Masked`] record. That
//! includes filters because filtering on a hidden field would reveal its value.

use std::borrow::Cow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use odradek_client::ConsumedRecord;
use odradek_model::{Offset, Timestamp, TopicName};
use odradek_records::{RecordHeader, RecordHeaders, RecordPart, SchemaId};
use parking_lot::MutexGuard;
use thiserror::Error;

use super::decoder::{DecodeError, Decoded, Decoder, Decoding, Lookup};
use super::field::Field;
use super::json::{self, Found};

/// Replaces a hidden key, value or header value.
const HIDDEN: &[u8] = b"***";
/// Replaces a hidden member of JSON.
const HIDDEN_MEMBER: &[u8] = b"\"***\"";
/// Replaces the reason for a masked part that is not decoded: reasons quote the bytes.
const HIDDEN_REASON: &str = "the schema is not available, is ambiguous or does not match; a mask hides the details";

/// Fields to hide in the topics that match a pattern, written as `customers*:value.card,header.token`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mask {
    /// A topic name in which `*` stands for any text.
    topics: String,
    fields: Vec<Field>,
    /// The text that was parsed.
    text: String,
}

/// Why a text is not a [`Mask`].
#[derive(Debug, Error, PartialEq, Eq)]
#[error("{0}; a mask has the form TOPICS:FIELD,..., for example customers*:value.card,header.token")]
pub struct MaskError(String);

impl FromStr for Mask {
    type Err = MaskError;

    fn from_str(text: &str) -> Result<Self, MaskError> {
        let (topics, mut rest) = text.split_once(':').ok_or_else(|| MaskError("the colon is missing".to_owned()))?;
        if topics.is_empty() || !topics.chars().all(|c| c.is_ascii_alphanumeric() || "._-*".contains(c)) {
            return Err(MaskError(format!("{topics:?} is not a topic name, in which * may stand for any text")));
        }
        let mut fields = Vec::new();
        loop {
            let (field, after) = Field::parse(rest.trim_start()).map_err(MaskError)?;
            fields.push(field);
            match after.strip_prefix(',') {
                Some(more) => rest = more,
                None if after.is_empty() => break,
                None => return Err(MaskError(format!("a comma is missing before {after:?}"))),
            }
        }
        Ok(Self { topics: topics.to_owned(), fields, text: text.to_owned() })
    }
}

impl fmt::Display for Mask {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl Mask {
    /// Whether the mask hides something in this topic.
    pub fn applies_to(&self, topic: &TopicName) -> bool {
        let mut parts = self.topics.split('*');
        let Some(mut rest) = parts.next().and_then(|first| topic.as_str().strip_prefix(first)) else { return false };
        let Some(last) = parts.next_back() else { return rest.is_empty() };
        for part in parts {
            let Some((_, after)) = rest.split_once(part) else { return false };
            rest = after;
        }
        rest.ends_with(last)
    }
}

/// The fields that all masks together hide in one topic. The default hides nothing.
#[derive(Clone, Debug, Default)]
pub struct TopicMask {
    key: Vec<Vec<String>>,
    value: Vec<Vec<String>>,
    headers: Vec<String>,
    decoder: Option<Arc<dyn Decoder>>,
    /// Whether the reader wants decoded records, as opposed to the stored bytes.
    expects_decoder: bool,
}

impl TopicMask {
    /// Combines the masks that apply to a topic.
    pub fn new(masks: &[Mask], topic: &TopicName) -> Self {
        let mut combined = Self::default();
        for field in masks.iter().filter(|mask| mask.applies_to(topic)).flat_map(|mask| mask.fields.clone()) {
            match field {
                Field::Key(path) => combined.key.push(path),
                Field::Value(path) => combined.value.push(path),
                Field::Header(name) => combined.headers.push(name),
            }
        }
        combined
    }

    /// Decodes records before their fields are hidden. `None` means that the reader knows no registry.
    #[must_use]
    pub fn with_decoder(self, decoder: Option<Arc<dyn Decoder>>) -> Self {
        Self { decoder, expects_decoder: true, ..self }
    }

    /// Whether a part of each key is hidden.
    pub fn hides_in_keys(&self) -> bool {
        !self.key.is_empty()
    }

    /// Whether a part of each value is hidden.
    pub fn hides_in_values(&self) -> bool {
        !self.value.is_empty()
    }

    /// The lookup to await before [`Self::apply`] can decode this record, if it needs one.
    pub fn load_schemas(&self, record: &ConsumedRecord<'_>) -> Option<Lookup> {
        self.decoder.as_ref()?.load_schemas(record)
    }

    pub(super) async fn may_decode_keys(&self) -> bool {
        let Some(decoder) = &self.decoder else { return false };
        decoder.may_decode_keys().await
    }

    /// The decoded record without its hidden parts. Null stays null. See [`Decoder::decode`] for blocking.
    pub fn apply<'a>(&'a self, record: ConsumedRecord<'a>) -> Masked<'a> {
        let decoded = self.decoder.as_ref().map_or_default(|decoder| decoder.decode(&record));
        let (key, key_decoding) = hide_all(record.key, decoded.key, &self.key);
        let (value, value_decoding) = hide_all(record.value, decoded.value, &self.value);
        Masked {
            offset: record.offset,
            timestamp: record.timestamp,
            key,
            value,
            key_decoding,
            value_decoding,
            headers: record.headers,
            starts_with_id: [record.key, record.value].map(|bytes| bytes.is_some_and(starts_with_id)),
            mask: self,
            _memory: decoded.memory,
        }
    }
}

/// Ids count from 1, so a small integer of 8 bytes names no schema.
fn starts_with_id(bytes: &[u8]) -> bool {
    matches!(SchemaId::split(bytes), Some((SchemaId::Number(1..) | SchemaId::Guid(_), _)))
}

/// A key or a value without the fields of `paths`.
fn hide_all<'a>(
    stored: Option<&'a [u8]>,
    decoded: Option<Result<Decoded, DecodeError>>,
    paths: &[Vec<String>],
) -> (Option<Cow<'a, [u8]>>, Decoding) {
    let Some(stored) = stored else { return (None, None) };
    let (bytes, decoding) = match decoded.filter(|_| !paths.iter().any(Vec::is_empty)) {
        None => (Cow::Borrowed(stored), None),
        Some(Ok(Decoded { text, schema })) if schema.format == "PROTOBUF" => {
            (Cow::Owned(hide_packed_messages(text.into_bytes(), paths)), Some(Ok(schema)))
        }
        Some(Ok(Decoded { text, schema })) => (Cow::Owned(text.into_bytes()), Some(Ok(schema))),
        Some(Err(error)) if paths.is_empty() => (Cow::Borrowed(stored), Some(Err(error))),
        Some(Err(error)) => {
            (Cow::Borrowed(HIDDEN), Some(Err(DecodeError { reason: HIDDEN_REASON.to_owned(), ..error })))
        }
    };
    (Some(paths.iter().fold(bytes, |bytes, path| hide(&bytes, path).map_or(bytes, Cow::Owned))), decoding)
}

/// Hides the content of each `google.protobuf.Any` that a path leads into, if the schema does not declare its type. It is
/// then `type_url`, and `value` in base64.
fn hide_packed_messages(mut text: Vec<u8>, paths: &[Vec<String>]) -> Vec<u8> {
    for parent in paths.iter().flat_map(|path| (0..path.len()).map(|length| &path[..length])) {
        let member = |name: &str| [parent, &[name.to_owned()]].concat();
        let mut is_packed = false;
        json::find(&text, &member("type_url"), |role, _| is_packed |= role == Found::Value);
        if is_packed {
            text = hide(&text, &member("value")).unwrap_or(text);
        }
    }
    text
}

/// Replaces what the path leads to; `None` if there is nothing to hide. Text that is not JSON is hidden as a whole, and
/// so is a string where the path expects an object: the field may be in there, in another encoding.
fn hide(text: &[u8], path: &[String]) -> Option<Vec<u8>> {
    let (mut masked, mut copied) = (Vec::new(), 0);
    let is_json = !path.is_empty()
        && json::find(text, path, |role, place| {
            // The array of an element is hidden as a whole.
            if role != Found::Element {
                masked.extend_from_slice(&text[copied..place.start]);
                masked.extend_from_slice(HIDDEN_MEMBER);
                copied = place.end;
            }
        });
    if !is_json {
        return Some(HIDDEN.to_vec());
    }
    (copied > 0).then(|| {
        masked.extend_from_slice(&text[copied..]);
        masked
    })
}

/// A record after its masks were applied.
#[derive(Debug)]
pub struct Masked<'a> {
    /// Offset of the record.
    pub offset: Offset,
    /// Its timestamp in milliseconds, or -1.
    pub timestamp: Timestamp,
    /// The key, or null.
    pub key: Option<Cow<'a, [u8]>>,
    /// The value, or null.
    pub value: Option<Cow<'a, [u8]>>,
    pub key_decoding: Decoding,
    pub value_decoding: Decoding,
    headers: RecordHeaders<'a>,
    /// By [`RecordPart`]: whether the stored bytes begin with a schema id.
    starts_with_id: [bool; 2],
    mask: &'a TopicMask,
    _memory: Option<MutexGuard<'a, ()>>,
}

impl Masked<'_> {
    pub fn headers(&self) -> impl Iterator<Item = RecordHeader<'_>> {
        self.headers.iter().map(|header| {
            let is_hidden = self.mask.headers.iter().any(|name| name.as_bytes().eq_ignore_ascii_case(header.key));
            RecordHeader { key: header.key, value: header.value.map(|value| if is_hidden { HIDDEN } else { value }) }
        })
    }

    pub(super) fn part(&self, part: RecordPart) -> (Option<&[u8]>, &Decoding) {
        match part {
            RecordPart::Key => (self.key.as_deref(), &self.key_decoding),
            RecordPart::Value => (self.value.as_deref(), &self.value_decoding),
        }
    }

    /// Whether this part names a schema that was not looked up because there is no decoder. A reader that has asked for
    /// the stored bytes misses the schema only if it `needs_fields`.
    pub fn lacks_lookup(&self, part: RecordPart, needs_fields: bool) -> bool {
        if self.mask.decoder.is_some() || !(needs_fields || self.mask.expects_decoder) {
            return false;
        }
        let bytes = self.part(part).0.unwrap_or_default();
        // With the id in a header, a value of JSON Schema is plain JSON. The first test spares most records the other two.
        self.starts_with_id[part as usize]
            || (!bytes.starts_with(b"{\"")
                && self.headers.iter().any(|header| header.key == part.header())
                && !json::find(bytes, &[], |_, _| {}))
    }

    /// Why the key or the value is not decoded, if a later attempt may succeed.
    pub fn retriable_failure(&self) -> Option<&str> {
        let mut errors =
            [&self.key_decoding, &self.value_decoding].into_iter().flatten().filter_map(|one| one.as_ref().err());
        errors.find(|error| error.is_retriable).map(|error| error.reason.as_str())
    }

    /// Number of headers.
    pub fn header_count(&self) -> usize {
        self.headers.len()
    }
}
