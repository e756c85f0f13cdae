// SPDX-License-Identifier: Apache-2.0
//! Describes the records that a reader leaves out because its filter cannot read them.

use odradek_model::{Offset, TopicName};
use schemars::JsonSchema;
use serde::Serialize;

/// Consecutive records that may match the filter, but cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "UncheckedRecords")]
pub struct Unchecked {
    /// Index of the partition.
    pub partition: i32,
    /// Offset of the first record.
    pub from: i64,
    /// The offset after the last record.
    pub to: i64,
    /// Why the filter cannot read the first record.
    pub detail: String,
}

impl Unchecked {
    /// A single record.
    pub fn new(partition: i32, offset: Offset, detail: String) -> Self {
        Self { partition, from: offset, to: offset + 1, detail }
    }

    /// Extends the last range of a topic's list if these records follow it directly, and otherwise adds a range.
    pub fn add_to(self, ranges: &mut Vec<Self>) {
        match ranges.last_mut() {
            Some(last) if last.partition == self.partition && last.to == self.from => last.to = self.to,
            _ => ranges.push(self),
        }
    }

    /// The offsets and the reason, for a message.
    pub fn describe(&self, topic: &TopicName) -> String {
        let (first, last) = (self.from, self.to - 1);
        let offsets = if first == last { format!("offset {first}") } else { format!("offsets {first} to {last}") };
        format!("{offsets} of {topic}-{}: {}", self.partition, self.detail)
    }
}
