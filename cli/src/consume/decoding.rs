// SPDX-License-Identifier: Apache-2.0
//! Decodes records. If a record has to be printed as raw bytes, the reason is written to standard error.
use std::cell::RefCell;
use std::collections::BTreeSet;

use odradek_admin::records::{DecodeError, Lookup, Masked, TopicMask};
use odradek_client::ConsumedRecord;
use odradek_model::{TopicName, TopicPartition};
use odradek_registry_client::{Loader, Registry, TopicDecoder};

use crate::output;

/// Different reasons that are printed: half of a terminal. `--output json` has the reason of each record.
pub(super) const MAX_REASONS: usize = 10;

/// The default prints the stored bytes.
#[derive(Default)]
pub(super) struct RecordDecoder {
    /// Hides nothing.
    mask: TopicMask,
    reasons: RefCell<BTreeSet<String>>,
}

impl RecordDecoder {
    /// Without a registry, records stay as they are.
    pub(super) fn new(registry: Option<Registry>, topic: &TopicName) -> Self {
        let decoder = registry.map(|registry| TopicDecoder::shared(registry, Loader::default(), topic));
        Self { mask: TopicMask::default().with_decoder(decoder), reasons: RefCell::default() }
    }

    /// See [`TopicMask::load_schemas`].
    pub(super) fn load_schemas(&self, record: &ConsumedRecord<'_>) -> Option<Lookup> {
        self.mask.load_schemas(record)
    }

    pub(super) fn decode<'a>(&'a self, record: ConsumedRecord<'a>) -> Masked<'a> {
        self.mask.apply(record)
    }

    /// Says why a part of this record is printed as bytes, unless that reason was given before.
    pub(super) fn explain_bytes(&self, partition: &TopicPartition, record: &Masked<'_>) {
        let mut reasons = self.reasons.borrow_mut();
        for (part, decoding) in [("key", &record.key_decoding), ("value", &record.value_decoding)] {
            if let Some(Err(DecodeError { reason, .. })) = decoding
                && reasons.len() < MAX_REASONS
                && reasons.insert(reason.clone())
            {
                let offset = record.offset;
                output::note(&format!("odradek: the {part} at offset {offset} of {partition} stays bytes: {reason}"));
            }
        }
    }
}
