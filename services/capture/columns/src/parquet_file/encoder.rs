// SPDX-License-Identifier: Apache-2.0
//! Encodes buffered rows as one row group, by turning the slots of each column into levels.

use std::slice;

use bytes::Bytes;
use parquet::basic::Repetition;
use parquet::file::writer::SerializedRowGroupWriter;
use parquet::schema::types::Type as Node;

use super::layout::{Layout, Leaf};
use super::writer::{self, Batch, Levels, ParquetFile};
use crate::error::Error;
use crate::evolution::Columns;
use crate::schema::Primitive;
use crate::values::{Column, Values};

pub(crate) fn encode(values: &Values, rows: u32, columns: &Columns) -> Result<ParquetFile, Error> {
    let layout = Layout::new(columns.schema(), columns.last_column_id())?;
    values.ids().try_for_each(|id| layout.check_keeps(id))?;
    let mut file = writer::create(&layout)?;
    if rows > 0 {
        let mut encoder = Encoder { values, leaves: layout.leaves.iter(), group: file.next_row_group()? };
        let levels = Levels { definition: vec![0; rows as usize], repetition: Vec::new() };
        encoder.write_children(&layout.root, &Entries { levels, definition: 0, repetition: 0 })?;
        encoder.group.close()?;
    }
    writer::finish(file, &layout, &columns.kafka_ids)
}

/// The entries of one node of the schema. Those in which the node is present are its slots, in their order.
struct Entries {
    levels: Levels,
    /// The definition level of the entries in which the node is present.
    definition: i16,
    /// The number of lists and maps around the node.
    repetition: i16,
}

impl Entries {
    /// The entries of an optional child.
    fn mark_present(&self, child: &Column) -> Self {
        let (mut definition, mut slots) = (self.levels.definition.clone(), child.slots.iter().peekable());
        for (slot, level) in (0..).zip(definition.iter_mut().filter(|level| **level == self.definition)) {
            *level += i16::from(slots.next_if_eq(&&slot).is_some());
        }
        assert!(slots.peek().is_none(), "each value is in a slot of its parent");
        let levels = Levels { definition, repetition: self.levels.repetition.clone() };
        Self { levels, definition: self.definition + 1, repetition: self.repetition }
    }

    /// The entries of the items of this list or map. A null or empty one keeps a single entry.
    fn expand_items(&self, collection: &Column) -> Self {
        let mut items =
            Self { levels: Levels::default(), definition: self.definition + 1, repetition: self.repetition + 1 };
        let mut counts = (0..collection.slots.len()).map(|index| collection.range(index).len());
        for (entry, level) in self.levels.definition.iter().enumerate() {
            let count = if *level == self.definition { counts.next().expect("a count for each slot") } else { 0 };
            let Levels { definition, repetition } = &mut items.levels;
            definition.push(level + i16::from(count > 0));
            repetition.push(self.levels.repetition.get(entry).copied().unwrap_or(0));
            definition.extend((1..count).map(|_| items.definition));
            repetition.extend((1..count).map(|_| items.repetition));
        }
        items
    }
}

struct Encoder<'a> {
    values: &'a Values,
    leaves: slice::Iter<'a, Leaf>,
    group: SerializedRowGroupWriter<'a, Vec<u8>>,
}

impl Encoder<'_> {
    fn write_children(&mut self, parent: &Node, entries: &Entries) -> Result<(), Error> {
        for node in parent.get_fields() {
            let column = |node: &Node| self.values.column(node.get_basic_info().id());
            let entries = match node.get_basic_info().repetition() {
                Repetition::REQUIRED => entries,
                Repetition::OPTIONAL => &entries.mark_present(column(node)),
                Repetition::REPEATED => &entries.expand_items(column(parent)),
            };
            if node.is_group() { self.write_children(node, entries)? } else { self.write_leaf(&entries.levels)? }
        }
        Ok(())
    }

    fn write_leaf(&mut self, levels: &Levels) -> Result<(), Error> {
        let leaf = self.leaves.next().expect("the layout lists each leaf");
        let column = self.values.column(leaf.last().id);
        let indexes = 0..column.slots.len();
        let batch = match leaf.primitive {
            Primitive::Decimal { .. } => Batch::Decimals(indexes.map(|index| column.decimal(index)).collect()),
            Primitive::String | Primitive::Binary => {
                let bytes = Bytes::copy_from_slice(&column.bytes);
                Batch::Bytes(indexes.map(|index| bytes.slice(column.range(index)).into()).collect())
            }
            _ => Batch::Numbers(column.numbers.clone()),
        };
        let mut chunk = self.group.next_column()?.expect("the file has each leaf");
        writer::write(chunk.untyped(), leaf, levels, &batch)?;
        Ok(chunk.close()?)
    }
}
