// SPDX-License-Identifier: Apache-2.0
//! Indexes over the records of a share group: its table of partitions, and its subscriptions.

use std::sync::{Arc, LazyLock};

use odradek_model::TopicIdPartition;

use super::memory::Memory;
use super::table::Table;
use super::{Share, Snapshot};
use crate::consumer::records::MemberMetadata;
use crate::messages::TopicCommit;
use crate::modern::{BYTES_PER_ENTRY, Counts, CurrentAssignment, Record, Schema};

#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub(crate) struct Index {
    table: Option<Arc<Table>>,
    pub(super) topic_names: Counts<Arc<str>>,
}

impl Schema for Share {
    type Index = Index;
    type Memory = Memory;
    const BYTES_PER_ITEM: usize = 48;

    fn apply_own(index: &mut Index, (): (), table: Option<Arc<Table>>) {
        index.table = table;
    }

    fn own_records(index: &Index) -> impl Iterator<Item = Record<Self>> {
        index.table.iter().map(|table| Record::Own((), Some(Arc::clone(table))))
    }

    fn index_member(index: &mut Index, _: &Arc<str>, both: [Option<&MemberMetadata>; 2]) {
        index.topic_names.replace(both.map(|member| Some(member?.topic_names.iter())));
    }

    fn index_current(_: &mut Index, _: &Arc<str>, _: [Option<&CurrentAssignment<TopicIdPartition>>; 2]) {}

    fn member_index_bytes(index: &Index) -> usize {
        BYTES_PER_ENTRY * index.topic_names.len()
    }

    /// Share groups have no committed offsets.
    fn item_of(_: &Index, _: &TopicCommit, _: i32) -> Option<TopicIdPartition> {
        None
    }

    fn may_be_subscribed(group: &Snapshot, topic: &str) -> bool {
        group.index().topic_names.get(topic) > 0
    }
}

impl Snapshot {
    pub(super) fn table(&self) -> &Table {
        static EMPTY: LazyLock<Table> = LazyLock::new(Table::default);
        self.index().table.as_deref().unwrap_or(&EMPTY)
    }
}
