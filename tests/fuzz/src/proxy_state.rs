// SPDX-License-Identifier: Apache-2.0
//! What the REST proxy issues and reads again: event ids, receipts, and the records of `_rest_consumers`. An accepted input
//! keeps its meaning when it is written and read again.

use arbitrary::{Result, Unstructured};

/// The target. The input is the text itself, so the corpus has valid samples.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let bytes = input.bytes(input.len())?;
    odradek_rest_proxy::fuzz_event_id(bytes);
    odradek_rest_proxy::fuzz_receipt(bytes);
    odradek_rest_proxy::fuzz_instance_record(bytes);
    Ok(())
}
