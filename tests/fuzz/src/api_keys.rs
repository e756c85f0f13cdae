// SPDX-License-Identifier: Apache-2.0
//! Chooses an API by one byte of the input, in such a way that a new API does not change the meaning of the corpus.
//!
//! `Unstructured::choose` takes the byte modulo the length of its list, so even a key at the end would shift most choices.

use arbitrary::{Result, Unstructured};
use odradek_wire::messages::FIRST_MODERN_PRODUCE_VERSION;
use odradek_wire::{ApiKey, api_versions};

/// The APIs that are newer than the corpus, each with a byte by which no older input chooses an API.
const NEWER: [(u8, ApiKey); 3] =
    [(200, ApiKey::GetTelemetrySubscriptions), (201, ApiKey::PushTelemetry), (202, ApiKey::DescribeQuorum)];

/// The highest bytes choose the legacy versions of Produce, which are newer than the corpus.
const FIRST_LEGACY_BYTE: i16 = 253;

/// One of the versions of an API.
pub(crate) fn choose_version(input: &mut Unstructured<'_>, key: ApiKey) -> Result<i16> {
    if key != ApiKey::Produce {
        return input.int_in_range(key.min_version()..=key.max_version());
    }
    let (byte, first) = (i16::from(input.arbitrary::<u8>()?), FIRST_MODERN_PRODUCE_VERSION);
    Ok(if byte >= FIRST_LEGACY_BYTE {
        byte - FIRST_LEGACY_BYTE
    } else {
        first + byte % (key.max_version() - first + 1)
    })
}

/// One of the APIs that brokers handle.
pub(crate) fn choose_api(input: &mut Unstructured<'_>) -> Result<ApiKey> {
    let byte: u8 = input.arbitrary()?;
    if let Some((_, key)) = NEWER.into_iter().find(|&(own, _)| own == byte) {
        return Ok(key);
    }
    let older: Vec<ApiKey> =
        api_versions::advertised().filter(|key| NEWER.iter().all(|(_, newer)| newer != key)).collect();
    Ok(older[usize::from(byte) % older.len()])
}
