// SPDX-License-Identifier: Apache-2.0
//! The bodies of the REST proxy's writes, and the values that it renders. Only JSON is accepted, values keep their meaning,
//! all memory counts, and the chunks of a stream do not change its records.

use arbitrary::{Result, Unstructured};

/// The target. The input is the text itself, so the corpus has valid samples.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let bytes = input.bytes(input.len())?;
    odradek_rest_proxy::fuzz_write(bytes);
    Ok(())
}
