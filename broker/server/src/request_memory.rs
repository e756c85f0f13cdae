// SPDX-License-Identifier: Apache-2.0
//! Limits the memory that one request may use besides its frame, for its decoded lists and for its response.
//!
//! Each thread for expensive requests ([`crate::request_threads`]) handles one such request at a time.
//!
//! A response with the settings of all topics, or the offsets of all groups, could grow to any size. Once a response
//! reaches its maximum size, the remaining items get an error, and the client has to request them again.
use odradek_wire::field::Field;

/// Of a list in a request: 250,000 names or partitions.
const MAX_DECODED_BYTES: usize = 8 << 20;
/// Of a response: the settings of 5,000 topics.
const MAX_RESPONSE_BYTES: usize = 32 << 20;

/// The error message of items for which a response has no space.
pub(crate) const ASK_FOR_FEWER: &str = "the response would be too large; ask for fewer in one request";

#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestMemory {
    /// For the lists of the decoded request.
    pub(crate) decoded_bytes: usize,
    pub(crate) response_bytes: usize,
}

impl RequestMemory {
    /// With a budget of `reads` bytes for records that are read for clients, an eighth of the memory limit.
    pub(crate) fn new(reads: usize) -> Self {
        Self {
            decoded_bytes: (reads / 8).clamp(MAX_DECODED_BYTES / 4, MAX_DECODED_BYTES),
            response_bytes: (reads / 2).clamp(MAX_RESPONSE_BYTES / 8, MAX_RESPONSE_BYTES),
        }
    }

    /// The space of one response.
    pub(crate) fn response(self) -> ResponseSpace {
        ResponseSpace { left: self.response_bytes }
    }
}

/// The space that a response still has.
#[derive(Debug)]
pub(crate) struct ResponseSpace {
    left: usize,
}

impl ResponseSpace {
    /// Whether further items get an error. Never for the first one, so that a client that repeats its request for the
    /// others gets all of them.
    pub(crate) fn is_full(&self) -> bool {
        self.left == 0
    }

    /// Takes the space of an item.
    pub(crate) fn take<T: Field>(&mut self, item: &T) {
        self.take_bytes(size_of::<T>() + item.heap_bytes());
    }

    /// Takes the space of an item that is not built yet.
    pub(crate) fn take_bytes(&mut self, bytes: usize) {
        self.left = self.left.saturating_sub(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use odradek_wire::messages::DescribeConfigsResult;

    #[test]
    fn a_response_ends_with_the_item_that_exceeds_its_space() {
        let resource_name = "t".repeat(1 << 20).into();
        let item = DescribeConfigsResult { resource_name, ..DescribeConfigsResult::default() };
        let mut space = RequestMemory::new(64 << 20).response();
        let mut items = 0;
        while !space.is_full() {
            space.take(&item);
            items += 1;
        }
        // The name counts twice: it is encoded too.
        assert_eq!(items, 16);
    }
}
