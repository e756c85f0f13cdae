// SPDX-License-Identifier: Apache-2.0
//! The list in each footer, which leads to all earlier objects of the chain.
//!
//! The list names recent objects one by one, and older ones in groups. It names only the last object of a group, whose own
//! list has the details. With groups of 10, the list of object 234 names the objects 100 and 200 (level 2), 210, 220 and
//! 230 (level 1), and 231 to 234 (level 0). A reader finds object 57 through the lists of the objects 234, 100 and 60.
//!
//! A lookup only reads objects that end above its offset, so the deletion of old objects never breaks it.

use bytes::BufMut as _;
use odradek_model::{ObjectEntry, Offset, TieredObjects, Timestamp};

use crate::codec::{Decoder, ENTRY_BYTES, put_entry};
use crate::error::{FormatError, RemoteError, ensure};

const MAX_GROUP_SIZE: usize = 256;
/// The default of `remote.log.list.group.size`. Each footer repeats half a group for each level on average, and a lookup
/// reads one list for each level. A million objects need five levels, whose entries take about 4 kB.
const DEFAULT_GROUP_SIZE: usize = 16;
const ITEM_BYTES: usize = ENTRY_BYTES + 9;
/// Four full levels of the largest groups, which stand for four billion objects.
pub(crate) const MAX_LIST_BYTES: usize = 8 + 4 * MAX_GROUP_SIZE * ITEM_BYTES;

/// An object, or a group of consecutive objects. It begins where the previous item of the list ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ListItem {
    /// The last object of the group. Its list leads to the offsets below its base.
    pub last: ObjectEntry,
    /// No record in the group has a larger timestamp.
    pub max_timestamp: Timestamp,
    /// 0 for a single object. Levels never rise along a list.
    level: u8,
}

/// A chain up to and including its last object.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObjectList {
    group_size: usize,
    items: Vec<ListItem>,
}

impl ObjectList {
    /// The list of a chain that has no object yet. `group_size` is clamped to between 2 and 256.
    pub fn new(group_size: usize) -> Self {
        Self { group_size: group_size.clamp(2, MAX_GROUP_SIZE), items: Vec::new() }
    }

    /// The same with the default size of groups, for a chain that is not built from a log.
    pub fn with_default_groups() -> Self {
        Self::new(DEFAULT_GROUP_SIZE)
    }

    /// A list in which the whole chain is one group. It lets uploads continue if no earlier list can be read. Readers
    /// are still sent to the head for older offsets, so they succeed again once the lost objects are restored.
    pub fn from_metadata(objects: &TieredObjects) -> Self {
        let item = ListItem { last: objects.head, max_timestamp: objects.max_timestamp, level: u8::MAX };
        Self { group_size: DEFAULT_GROUP_SIZE, items: vec![item] }
    }

    /// The newest object.
    pub fn last(&self) -> Option<&ObjectEntry> {
        self.items.last().map(|item| &item.last)
    }

    /// The memory that the list takes.
    pub fn memory_bytes(&self) -> usize {
        size_of::<Self>() + self.items.capacity() * size_of::<ListItem>()
    }

    /// Appends an object.
    ///
    /// # Errors
    /// Fails, and changes nothing, unless the object continues the last one or begins the chain.
    pub fn push(&mut self, entry: ObjectEntry) -> Result<(), FormatError> {
        let is_next = self.last().map_or(entry.name.previous == 0, |last| continues(last, &entry));
        ensure(is_next, "the object does not continue the last object of its chain")?;
        self.merge_full_groups();
        self.items.push(ListItem { last: entry, max_timestamp: entry.max_timestamp, level: 0 });
        Ok(())
    }

    /// The object or group that contains `offset`, or `None` if the offset is outside the chain.
    pub fn find(&self, offset: Offset) -> Option<&ListItem> {
        self.items_from(offset).first().filter(|item| item.level > 0 || item.last.name.base <= offset)
    }

    /// Up to 256 consecutive objects, from the one that contains `offset`. Empty unless this list names that object.
    pub fn entries_from(&self, offset: Offset) -> Vec<ObjectEntry> {
        let mut next = offset;
        let entries = self.items_from(offset).iter().take(MAX_GROUP_SIZE).map(|item| item.last);
        entries.take_while(|entry| entry.name.base <= std::mem::replace(&mut next, entry.name.end)).collect()
    }

    /// The newest objects, as far as they are not part of a group yet.
    pub(crate) fn single_objects(&self) -> impl DoubleEndedIterator<Item = &ObjectEntry> {
        self.items[self.items.partition_point(|item| item.level > 0)..].iter().map(|item| &item.last)
    }

    /// The list that the last object has continued.
    pub(crate) fn without_last(&self) -> Self {
        Self { group_size: self.group_size, items: self.items[..self.items.len().saturating_sub(1)].to_vec() }
    }

    fn items_from(&self, offset: Offset) -> &[ListItem] {
        &self.items[self.items.partition_point(|item| item.last.name.end <= offset)..]
    }

    /// Replaces each full group by one item. This waits for the next object, since the list of a group's last object has
    /// to name the members of the group.
    fn merge_full_groups(&mut self) {
        while let Some(first) = self.items.len().checked_sub(self.group_size)
            && let Some(&ListItem { last, level, .. }) = self.items.last()
            && self.items[first].level == level
        {
            let max_timestamp = self.items.drain(first..).fold(-1, |max, item| item.max_timestamp.max(max));
            self.items.push(ListItem { last, max_timestamp, level: level.saturating_add(1) });
        }
    }

    /// Prepares for the next [`Self::push`], and returns the size of the encoded list after it.
    pub(crate) fn prepare_push(&mut self) -> usize {
        self.merge_full_groups();
        self.items.reserve_exact(1);
        8 + (self.items.len() + 1) * ITEM_BYTES
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u32(self.group_size as u32);
        out.put_u32(self.items.len() as u32);
        for item in &self.items {
            put_entry(&mut out, &item.last);
            out.put_i64(item.max_timestamp);
            out.put_u8(item.level);
        }
        out
    }

    /// Decodes the list in the footer of `owner`.
    pub(crate) fn decode(mut input: Decoder<'_>, owner: &ObjectEntry) -> Result<Self, FormatError> {
        let group_size = input.u32()? as usize;
        let items = input.sequence(ITEM_BYTES, |input| {
            Ok(ListItem { last: input.entry()?, max_timestamp: input.i64()?, level: u8::from_be_bytes(input.array()?) })
        })?;
        input.finish()?;
        ensure((2..=MAX_GROUP_SIZE).contains(&group_size), "the list has an invalid group size")?;
        // Each group then ends before the owner, so a lookup cannot run in a circle.
        let ends_with_owner = items.last().is_some_and(|item| item.last == *owner && item.level == 0);
        ensure(ends_with_owner, "the list does not end with its own object")?;
        let is_chain = items.is_sorted_by(|earlier, later| {
            if later.level == 0 {
                return continues(&earlier.last, &later.last);
            }
            earlier.level >= later.level
                && earlier.last.name.generation == later.last.name.generation
                && earlier.last.name.end < later.last.name.base
                && earlier.last.bytes_before + earlier.last.record_bytes <= later.last.bytes_before
        });
        ensure(is_chain, "the objects in the list do not form a chain")?;
        Ok(Self { group_size, items })
    }
}

fn continues(earlier: &ObjectEntry, later: &ObjectEntry) -> bool {
    let (name, bytes) = (&earlier.name, earlier.bytes_before.saturating_add(earlier.record_bytes));
    (name.generation, name.end, name.id, bytes)
        == (later.name.generation, later.name.base, later.name.previous, later.bytes_before)
}

/// The list of an object or, if that list is unreadable, of the nearest predecessor with a readable one.
#[derive(Clone, Debug)]
pub struct NearestList {
    /// The list that was read.
    pub list: ObjectList,
    /// The error for an offset that the list lacks.
    pub error: RemoteError,
}

impl NearestList {
    /// Whether the list leads to all offsets below `end`. Otherwise it has a hole where objects are lost.
    pub(crate) fn reaches(&self, end: Offset) -> bool {
        self.list.last().is_some_and(|last| last.name.end >= end)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use odradek_model::ObjectName;

    use super::*;

    /// Objects are numbered from 1, and have ten offsets each.
    fn entry(id: u64) -> ObjectEntry {
        let end = id as Offset * 10;
        let name = ObjectName { generation: 1, base: end - 10, end, leader_epoch: 0, id, previous: id - 1 };
        let max_timestamp = end * 7 % 1009;
        let bytes_before = (id - 1) * 100;
        ObjectEntry { name, size: 900, record_bytes: 100, bytes_before, max_timestamp, ..ObjectEntry::default() }
    }

    /// The encoded lists of the selected objects of a chain.
    fn lists(group_size: usize, count: u64, is_kept: impl Fn(u64) -> bool) -> BTreeMap<u64, Vec<u8>> {
        let (mut list, mut lists) = (ObjectList::new(group_size), BTreeMap::new());
        for id in 1..=count {
            list.push(entry(id)).unwrap();
            if is_kept(id) {
                lists.insert(id, list.encode());
            }
        }
        lists
    }

    /// Finds an object from the head, and returns the objects whose lists it has read.
    fn path(lists: &BTreeMap<u64, Vec<u8>>, head: u64, wanted: u64) -> Vec<u64> {
        let (mut owner, wanted, mut path) = (entry(head), entry(wanted), Vec::new());
        while owner != wanted {
            path.push(owner.name.id);
            let list = ObjectList::decode(Decoder(&lists[&owner.name.id]), &owner).unwrap();
            let item = list.find(wanted.name.base).unwrap();
            assert_eq!(list.find(wanted.name.end - 1), Some(item));
            assert!(item.max_timestamp >= wanted.max_timestamp);
            owner = item.last;
            let entries = list.entries_from(wanted.name.base);
            assert_eq!(entries.first(), (owner == wanted).then_some(&wanted));
            assert!(entries.is_sorted_by(continues));
        }
        path
    }

    #[test]
    fn five_small_lists_lead_to_any_of_a_million_objects() {
        let wanted: [u64; 9] = [1, 256, 257, 65_535, 65_536, 65_537, 500_000, 983_041, 999_999];
        let group_ends = [16, 256, 4_096, 65_536].map(|size| wanted.map(|id| id.next_multiple_of(size))).concat();
        let is_kept = |id: u64| id.is_multiple_of(16) && (id == 1_000_000 || group_ends.contains(&id));
        let lists = lists(DEFAULT_GROUP_SIZE, 1_000_000, is_kept);
        assert!(lists.values().all(|list| list.len() < 9_000));
        for id in wanted {
            assert!(path(&lists, 1_000_000, id).len() <= 5, "object {id}");
        }
    }

    #[test]
    fn each_head_leads_to_each_object_without_reading_older_ones() {
        assert_eq!(path(&lists(10, 234, |_| true), 234, 57), [234, 100, 60]);
        for group_size in [2, 3, 5] {
            let lists = lists(group_size, 40, |_| true);
            for (head, wanted) in (1..=40).flat_map(|head| (1..=head).map(move |wanted| (head, wanted))) {
                assert!(path(&lists, head, wanted).iter().all(|read| *read > wanted));
            }
        }
    }

    #[test]
    fn a_list_with_a_hole_or_a_circle_is_rejected() {
        let mut list = ObjectList::new(4);
        assert!(list.push(entry(2)).is_err());
        (1..=3).for_each(|id| list.push(entry(id)).unwrap());
        assert!(list.push(entry(5)).is_err());
        let mut hole = list.clone();
        hole.items.remove(1);
        let circle = ObjectList { group_size: 4, items: vec![ListItem { level: 1, ..list.items[2] }] };
        for invalid in [hole, circle, ObjectList::new(4), ObjectList { group_size: 1, ..list }] {
            assert!(ObjectList::decode(Decoder(&invalid.encode()), &entry(3)).is_err(), "{invalid:?}");
        }
    }
}
