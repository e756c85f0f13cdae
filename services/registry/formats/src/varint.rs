// SPDX-License-Identifier: Apache-2.0
//! The integers of Avro, Protobuf and Thrift: seven bits a byte, the least significant first.

use crate::error::Error;

/// Reads a number from the start of `input`, and advances `input` behind it.
///
/// # Errors
/// Returns [`Error::Invalid`] if the input ends within the number, or if the number has more than 10 bytes.
pub fn read_varint(input: &mut &[u8]) -> Result<u64, Error> {
    let mut bits = 0;
    for shift in (0..u64::BITS).step_by(7) {
        let byte =
            *input.split_off_first().ok_or_else(|| Error::invalid("the message ends in the middle of a field"))?;
        bits |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(bits);
        }
    }
    Err(Error::invalid("a varint has more than 10 bytes"))
}

/// Appends a number of 1 to 10 bytes.
pub fn write_varint(output: &mut Vec<u8>, mut bits: u64) {
    while bits >= 0x80 {
        output.push(bits as u8 | 0x80);
        bits >>= 7;
    }
    output.push(bits as u8);
}
