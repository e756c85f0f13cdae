// SPDX-License-Identifier: Apache-2.0
//! Tests of record batches: format, validation, compression and filtering.

mod codecs;
mod format;
mod legacy;
mod produce;
mod retain;
mod schema_ids;
