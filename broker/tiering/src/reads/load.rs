// SPDX-License-Identifier: Apache-2.0
//! What readers ask for, and the requests to the bucket that follow from it.

use std::ops::Range;
use std::sync::Arc;

use odradek_model::{
    Account, BucketState, ObjectEntry, Offset, PARTITION_EPOCH_JUMP, TieredObjects, Timestamp, TopicIdPartition,
};

use crate::blocks::Blocks;
use crate::footer::{FOOTER_READ_BYTES, FooterHeader};
use crate::index::{ObjectIndex, max_timestamp};
use crate::list::NearestList;

/// What a reader is looking for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Goal {
    /// The blocks with the next batches.
    Records,
    /// The next block that may contain a record with at least this timestamp.
    Search(Timestamp),
    /// The first timestamp of the next block, for which the index is enough.
    Timestamp,
}

/// A reader's question about the objects of a partition.
#[derive(Clone, Debug)]
pub struct Query {
    /// The partition.
    pub key: TopicIdPartition,
    /// The partition's state, which must have objects.
    pub state: Arc<BucketState>,
    /// The offsets that the reader is interested in. They end at or below the tiered end.
    pub offsets: Range<Offset>,
    /// What the reader is looking for.
    pub goal: Goal,
    /// How many bytes of batches are worth loading. At least one block is loaded.
    pub max_bytes: usize,
    /// The account that is charged for the loads.
    pub account: Account,
}

impl Query {
    pub(super) fn objects(&self) -> &TieredObjects {
        self.state.objects.as_ref().expect("only a partition with objects is read remotely")
    }

    pub(super) fn merges(&self) -> u32 {
        self.objects().head.merges
    }

    /// The chain that the query reads.
    pub fn chain(&self) -> ChainId {
        ChainId::of(self.key, self.objects())
    }

    /// The same question about a single object outside the chain, which contains the first offset.
    #[must_use]
    pub fn within(&self, entry: ObjectEntry) -> Self {
        // Like an adopted head, the object gets an id of its own in the cache, since it overlaps other objects.
        let (max_timestamp, is_adopted) = (entry.max_timestamp, true);
        let objects = TieredObjects { head: entry, oldest: entry, max_timestamp, is_adopted, ..*self.objects() };
        let state = Arc::new(BucketState { objects: Some(objects), ..*self.state });
        Self { state, offsets: self.offsets.start..self.offsets.end.min(entry.name.end), ..self.clone() }
    }
}

/// States with the same id agree about the batch at each offset, so they share cached data.
///
/// A new head must not change the id: on a slow store, the reader of a busy partition would never get past the head's list.
/// An adoption must change it, because it can replace objects within a generation. The adopted head is marked as such, and
/// all later heads have a much higher leader epoch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ChainId {
    pub(super) key: TopicIdPartition,
    generation: u32,
    adopted_head: u64,
    epoch_steps: i32,
}

impl ChainId {
    /// The id of the chain with these objects.
    pub fn of(key: TopicIdPartition, TieredObjects { head, is_adopted, .. }: &TieredObjects) -> Self {
        Self {
            key,
            generation: head.name.generation,
            adopted_head: if *is_adopted { head.name.id } else { 0 },
            epoch_steps: head.name.leader_epoch / PARTITION_EPOCH_JUMP,
        }
    }

    /// The partition of the chain.
    pub fn partition(&self) -> TopicIdPartition {
        self.key
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    List,
    Index,
    Blocks,
}

/// Identifies a load, and later its result in the cache.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct ItemKey {
    pub(super) chain: ChainId,
    pub(super) kind: Kind,
    /// Lists and indexes lead to objects, which a merge may replace and the bucket manager then deletes. So they serve only
    /// readers whose head has this number of merges. Blocks stay valid, and always have 0.
    merges: u32,
    /// The end of the offsets that the item is used for. A list is used for the offsets before its object.
    pub(super) end: Offset,
}

impl ItemKey {
    pub(super) fn new(chain: ChainId, kind: Kind, merges: u32, end: Offset) -> Self {
        Self { chain, kind, merges: if kind == Kind::Blocks { 0 } else { merges }, end }
    }
}

/// What is known about the records behind an item before it is loaded.
#[derive(Clone, Copy, Debug)]
pub(super) struct Extent {
    pub(super) base: Offset,
    pub(super) record_bytes: usize,
    pub(super) max_timestamp: Timestamp,
    /// See [`Load::merges`]. Blocks that were loaded before and after a merge can overlap.
    pub(super) merges: u32,
}

/// The part of an object that a load reads.
#[derive(Clone, Debug)]
pub enum LoadPart {
    /// The list, or else the nearest readable list of a predecessor.
    List,
    /// The first [`FOOTER_READ_BYTES`] of the footer, which usually contain the index.
    Index,
    /// An index that did not fit into those bytes.
    LargeIndex(Arc<FooterHeader>),
    /// The blocks with these numbers.
    Blocks(Arc<ObjectIndex>, Range<usize>),
}

/// The result of a load.
#[derive(Clone, Debug)]
pub enum Loaded {
    /// A list.
    List(Arc<NearestList>),
    /// Only the header, because the index needs more memory than was reserved.
    Header(Arc<FooterHeader>),
    /// An index.
    Index(Arc<ObjectIndex>),
    /// Verified blocks.
    Blocks(Arc<Blocks>),
}

/// A read from the bucket whose memory is reserved.
#[derive(Clone, Debug)]
pub struct Load {
    pub(super) chain: ChainId,
    /// The object to read.
    pub entry: ObjectEntry,
    /// The part to read.
    pub part: LoadPart,
    /// The log start that the reader has seen. The objects below it may be deleted.
    pub log_start: Offset,
    /// The merges of the head that the reader has seen. After a further one, the object may be deleted too.
    pub merges: u32,
}

impl Load {
    /// The partition of the object.
    pub fn partition(&self) -> TopicIdPartition {
        self.chain.key
    }

    /// The end of the offsets for which the load is needed.
    pub fn end(&self) -> Offset {
        self.item_key().end
    }

    /// The bytes of batches that the load reads; 0 for a part of a footer.
    pub fn batch_bytes(&self) -> usize {
        let LoadPart::Blocks(index, numbers) = &self.part else { return 0 };
        length(index.positions(numbers))
    }

    pub(super) fn item_key(&self) -> ItemKey {
        let (kind, end) = match &self.part {
            LoadPart::List => (Kind::List, self.entry.name.base),
            LoadPart::Index | LoadPart::LargeIndex(_) => (Kind::Index, self.entry.name.end),
            LoadPart::Blocks(index, numbers) => (Kind::Blocks, index.base_of(numbers.end)),
        };
        ItemKey::new(self.chain, kind, self.merges, end)
    }

    pub(super) fn extent(&self) -> Extent {
        let LoadPart::Blocks(index, numbers) = &self.part else {
            let ObjectEntry { name, record_bytes, max_timestamp, .. } = self.entry;
            return Extent { base: name.base, record_bytes: record_bytes as usize, max_timestamp, merges: self.merges };
        };
        Extent {
            base: index.base_of(numbers.start),
            record_bytes: length(index.positions(numbers)),
            max_timestamp: max_timestamp(&index.blocks[numbers.clone()]),
            merges: self.merges,
        }
    }

    /// The memory for the response, and for what is decoded from it.
    pub(super) fn memory_bytes(&self) -> usize {
        let footer_bytes = self.entry.size.saturating_sub(self.entry.record_bytes).min(FOOTER_READ_BYTES) as usize;
        match &self.part {
            // The largest list takes a second response of 113 KiB, and as much again when it is decoded.
            LoadPart::List => 4 * footer_bytes,
            LoadPart::Index => 2 * footer_bytes,
            LoadPart::LargeIndex(header) => 2 * length(header.index_range()),
            // Blocks keep their index in memory even after the cache has evicted it.
            LoadPart::Blocks(index, numbers) => length(index.positions(numbers)) + index.memory_bytes(),
        }
    }
}

fn length(range: Range<u64>) -> usize {
    (range.end - range.start) as usize
}
