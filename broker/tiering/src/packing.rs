// SPDX-License-Identifier: Apache-2.0
//! Shrinks the producer snapshot in a footer to about a quarter, without losing anything.
//!
//! Each footer repeats all producers that have not expired, with 46 bytes for each of their last batches. Neighbouring
//! entries differ only in the low bytes of a few numbers. So only the bytes that differ from the previous entry are stored,
//! and each eight bytes get a mask that says which these are. Unlike a general compression, this cannot make a forged footer
//! grow to more than eight times its size.

use bytes::BufMut as _;

use crate::codec::Decoder;
use crate::error::{FormatError, ensure};

/// The size of an entry in a producer snapshot. With another size the packing would stay correct, but would save less.
const PRODUCER_ENTRY_BYTES: usize = 46;

/// The byte of the previous entry that corresponds to the byte at `position`.
fn predicted(bytes: &[u8], position: usize) -> u8 {
    position.checked_sub(PRODUCER_ENTRY_BYTES).map_or(0, |earlier| bytes[earlier])
}

pub(crate) fn put_packed(out: &mut Vec<u8>, bytes: &[u8]) {
    out.put_u32(bytes.len() as u32);
    let mut mask_position = 0;
    for (position, &byte) in bytes.iter().enumerate() {
        if position % 8 == 0 {
            mask_position = out.len();
            out.push(0);
        }
        if byte != predicted(bytes, position) {
            out[mask_position] |= 1 << (position % 8);
            out.push(byte);
        }
    }
}

/// Decodes what [`put_packed`] has written, if the result has at most `max_bytes`.
pub(crate) fn unpack(input: &mut Decoder<'_>, max_bytes: usize) -> Result<Vec<u8>, FormatError> {
    let length = input.u32()? as usize;
    ensure(length <= max_bytes && length / 8 <= input.0.len(), "the producers in the footer have an invalid size")?;
    let (mut bytes, mut mask) = (Vec::with_capacity(length), 0);
    for position in 0..length {
        if position % 8 == 0 {
            [mask] = input.array()?;
        }
        let is_stored = mask & (1 << (position % 8)) != 0;
        let [byte] = if is_stored { input.array()? } else { [predicted(&bytes, position)] };
        bytes.push(byte);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use odradek_log::ProducerSnapshot;
    use odradek_records::{BatchBuilder, BatchOptions};

    use super::*;

    #[test]
    fn short_lived_producers_take_a_quarter_and_any_prefix_survives() {
        let mut producers = ProducerSnapshot::default();
        for offset in 0..2_000 {
            let options = BatchOptions { base_offset: offset, producer_id: 7_000 + offset, ..BatchOptions::default() };
            let mut batch = BatchBuilder::new(BatchOptions { producer_epoch: 0, base_sequence: 0, ..options });
            let now_ms = 1_800_000_000_000 + offset * 40_000;
            batch.append(now_ms, None, None, &[]);
            producers.apply(&batch.build(), now_ms);
        }
        let snapshot = producers.encode();
        for length in (0..100).chain([snapshot.len()]) {
            let mut packed = Vec::new();
            put_packed(&mut packed, &snapshot[..length]);
            let mut input = Decoder(&packed);
            assert_eq!(unpack(&mut input, length).unwrap(), snapshot[..length]);
            input.finish().unwrap();
            assert!(unpack(&mut Decoder(&packed[..packed.len() - 1]), length).is_err());
            assert!(length < 100 || packed.len() < length / 4, "{} of {length} bytes", packed.len());
        }
        assert!(unpack(&mut Decoder(&[0, 0, 1, 0, 0]), usize::MAX).is_err());
    }
}
