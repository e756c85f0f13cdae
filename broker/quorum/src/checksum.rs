// SPDX-License-Identifier: Apache-2.0
//! The checksum that protects this crate's JSON files. Parsing alone would miss damage, because a flipped bit in JSON
//! often yields another valid value.

use serde::Serialize;

/// CRC32C of the values in their JSON form.
pub(crate) fn checksum(values: &impl Serialize) -> u32 {
    let bytes = serde_json::to_vec(values).expect("texts and numbers have a JSON form");
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, &bytes) as u32
}
