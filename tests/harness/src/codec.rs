// SPDX-License-Identifier: Apache-2.0
//! Kafka's encoding of fields, for tests and benchmarks that send single requests. It is written here so that they
//! share no code with the broker.

use anyhow::{Context, Result, bail, ensure};

/// Encodes a frame. The default value encodes a part of one.
#[derive(Debug, Default)]
#[must_use]
pub struct FrameWriter(pub Vec<u8>);

impl FrameWriter {
    /// Starts a request with the correlation id 0.
    pub fn request(api_key: i16, version: i16, client_id: Option<&str>) -> Self {
        Self(vec![0; 4]).int16(api_key).int16(version).int32(0).nullable_string(client_id)
    }

    pub fn response(correlation_id: i32) -> Self {
        Self(vec![0; 4]).int32(correlation_id)
    }

    /// Appends bytes without a length.
    pub fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub fn boolean(self, value: bool) -> Self {
        self.raw(&[value.into()])
    }

    pub fn int8(self, value: i8) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn int16(self, value: i16) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn int32(self, value: i32) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn int64(self, value: i64) -> Self {
        self.raw(&value.to_be_bytes())
    }

    pub fn string(self, value: &str) -> Self {
        self.int16(value.len() as i16).raw(value.as_bytes())
    }

    pub fn nullable_string(self, value: Option<&str>) -> Self {
        match value {
            Some(value) => self.string(value),
            None => self.int16(-1),
        }
    }

    pub fn bytes(self, value: &[u8]) -> Self {
        self.int32(value.len() as i32).raw(value)
    }

    pub fn array<T>(self, items: impl ExactSizeIterator<Item = T>, put: impl FnMut(Self, T) -> Self) -> Self {
        let frame = self.int32(items.len() as i32);
        items.fold(frame, put)
    }

    /// Starts an array of one topic.
    pub fn topic(self, name: &str) -> Self {
        self.int32(1).string(name)
    }

    /// An array of one topic with one partition, up to the index of that partition.
    pub fn only_partition(self, topic: &str) -> Self {
        self.topic(topic).int32(1).int32(0)
    }

    /// Ends the header or a structure in a flexible version (KIP-482).
    pub fn no_tags(self) -> Self {
        self.int8(0)
    }

    /// The length of an array or a string in a flexible version.
    pub fn compact_length(self, length: usize) -> Self {
        self.unsigned(length as u64 + 1)
    }

    pub fn compact_bytes(self, value: &[u8]) -> Self {
        self.compact_length(value.len()).raw(value)
    }

    pub fn compact_string(self, value: &str) -> Self {
        self.compact_bytes(value.as_bytes())
    }

    /// A null array or string in a flexible version.
    pub fn compact_null(self) -> Self {
        self.unsigned(0)
    }

    /// Starts an array of one topic in a flexible version.
    pub fn compact_topic(self, name: &str) -> Self {
        self.compact_length(1).compact_string(name)
    }

    /// A number in a record.
    pub fn varint(self, value: i64) -> Self {
        self.unsigned(((value << 1) ^ (value >> 63)) as u64)
    }

    /// The key or the value of a record, or a whole record.
    pub fn varint_bytes(self, bytes: Option<&[u8]>) -> Self {
        self.varint(bytes.map_or(-1, |bytes| bytes.len() as i64)).raw(bytes.unwrap_or_default())
    }

    fn unsigned(mut self, mut value: u64) -> Self {
        while value >= 0x80 {
            self.0.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.raw(&[value as u8])
    }

    /// Sets the size of a request or a response, and returns the frame.
    pub fn finish(mut self) -> Vec<u8> {
        let size = self.0.len() as u32 - 4;
        self.0[..4].copy_from_slice(&size.to_be_bytes());
        self.0
    }
}

/// The unread part of a frame or of a batch. It reads null as an empty array or string.
#[derive(Debug)]
pub struct FrameReader<'a>(pub &'a [u8]);

impl<'a> FrameReader<'a> {
    /// Starts a response whose first fields are the throttle time and an error code, which must be 0.
    pub fn after_throttle_time(response: &'a [u8], api: &str) -> Result<Self> {
        let mut response = Self(response);
        response.int32()?;
        response.no_error(api)?;
        Ok(response)
    }

    /// Reads an error code, which must be 0.
    pub fn no_error(&mut self, api: &str) -> Result<()> {
        let error = self.int16()?;
        ensure!(error == 0, "{api} failed with error code {error}");
        Ok(())
    }

    pub fn take(&mut self, bytes: usize) -> Result<&'a [u8]> {
        self.0.split_off(..bytes).context("the data is truncated")
    }

    pub fn int16(&mut self) -> Result<i16> {
        Ok(i16::from_be_bytes(self.take(2)?.try_into()?))
    }

    pub fn int32(&mut self) -> Result<i32> {
        Ok(i32::from_be_bytes(self.take(4)?.try_into()?))
    }

    pub fn int64(&mut self) -> Result<i64> {
        Ok(i64::from_be_bytes(self.take(8)?.try_into()?))
    }

    pub fn string(&mut self) -> Result<&'a str> {
        let length = self.int16()?.max(0);
        Ok(std::str::from_utf8(self.take(length as usize)?)?)
    }

    pub fn array<T>(&mut self, mut element: impl FnMut(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        (0..self.int32()?).map(|_| element(self)).collect()
    }

    /// Starts an array of one topic, and returns its name.
    pub fn topic(&mut self) -> Result<&'a str> {
        ensure!(self.int32()? == 1, "the frame does not have one topic");
        self.string()
    }

    /// Skips what [`FrameWriter::only_partition`] writes.
    pub fn only_partition(&mut self) -> Result<()> {
        let (_name, partitions, _index) = (self.topic()?, self.int32()?, self.int32()?);
        ensure!(partitions == 1, "the frame does not have one partition");
        Ok(())
    }

    /// Ends the header or a structure in a flexible version, which must have no tagged fields.
    pub fn no_tags(&mut self) -> Result<()> {
        ensure!(self.take(1)? == [0], "the frame has tagged fields");
        Ok(())
    }

    /// Skips the tagged fields at the end of the header or a structure.
    pub fn skip_tags(&mut self) -> Result<()> {
        for _ in 0..self.unsigned()? {
            let (_tag, length) = (self.unsigned()?, self.unsigned()?);
            self.take(length as usize)?;
        }
        Ok(())
    }

    /// The length of an array or a string in a flexible version.
    pub fn compact_length(&mut self) -> Result<usize> {
        Ok(self.unsigned()?.saturating_sub(1) as usize)
    }

    pub fn compact_bytes(&mut self) -> Result<&'a [u8]> {
        let length = self.compact_length()?;
        self.take(length)
    }

    pub fn compact_string(&mut self) -> Result<&'a str> {
        Ok(std::str::from_utf8(self.compact_bytes()?)?)
    }

    /// Starts an array of one topic in a flexible version, and returns its name.
    pub fn compact_topic(&mut self) -> Result<&'a str> {
        ensure!(self.compact_length()? == 1, "the frame does not have one topic");
        self.compact_string()
    }

    /// A number in a record.
    pub fn varint(&mut self) -> Result<i64> {
        let value = self.unsigned()?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// The key or the value of a record, or a whole record. Returns `None` for null.
    pub fn varint_bytes(&mut self) -> Result<Option<Vec<u8>>> {
        usize::try_from(self.varint()?).ok().map(|length| Ok(self.take(length)?.to_vec())).transpose()
    }

    fn unsigned(&mut self) -> Result<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.take(1)?[0];
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        bail!("a number has more than 10 bytes")
    }
}
