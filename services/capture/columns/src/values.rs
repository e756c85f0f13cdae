// SPDX-License-Identifier: Apache-2.0
//! The values of the columns of buffered rows.
//!
//! A column stores only the values that are present, each with its *slot*: the place in its parent to which it belongs.
//! The slots of the table are its rows. A struct's slots are its present values. The slots of a list or map are the
//! items of all its values. So a null costs nothing, fields may arrive in any order, and a new column needs no padding.

use std::collections::BTreeMap;
use std::ops::Range;

use odradek_registry_formats::Value;

/// The columns that have had values, by their field ids.
#[derive(Debug, Default)]
pub(crate) struct Values {
    columns: BTreeMap<i32, Column>,
    memory: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Column {
    /// Invariant: ascending.
    pub(crate) slots: Vec<u32>,
    /// Empty for a struct. For other types, one for each slot: a boolean or an integer, the bits of a double, the end
    /// of a value in `bytes`, or the end of a list or map among its items. A promotion changes none of these.
    pub(crate) numbers: Vec<i64>,
    /// Strings, binary values, and decimals of 16 bytes each.
    pub(crate) bytes: Vec<u8>,
    /// The items of all lists or maps.
    items: u32,
}

impl Values {
    /// Adds a value in a slot. For a struct or an item, returns the slot of its parts.
    pub(crate) fn push(&mut self, id: i32, slot: u32, value: Value<'_>) -> u32 {
        self.change(id, |column| column.push(slot, value)).wrapping_sub(1)
    }

    /// Removes the values in the slots from `slots` on. Returns the number of slots that remain for the column's parts.
    pub(crate) fn truncate(&mut self, id: i32, slots: u32) -> u32 {
        self.change(id, |column| column.truncate(slots))
    }

    fn change(&mut self, id: i32, change: impl FnOnce(&mut Column)) -> u32 {
        let column = self.columns.entry(id).or_insert_with(|| {
            self.memory += size_of::<(i32, Column)>();
            Column::default()
        });
        self.memory -= column.memory();
        change(column);
        self.memory += column.memory();
        if column.numbers.is_empty() { column.slots.len() as u32 } else { column.items }
    }

    pub(crate) fn column(&self, id: i32) -> &Column {
        static EMPTY: Column = Column { slots: Vec::new(), numbers: Vec::new(), bytes: Vec::new(), items: 0 };
        self.columns.get(&id).unwrap_or(&EMPTY)
    }

    /// The ids of the columns that have values.
    pub(crate) fn ids(&self) -> impl Iterator<Item = i32> {
        self.columns.iter().filter(|(_, column)| !column.slots.is_empty()).map(|(id, _)| *id)
    }

    pub(crate) fn memory(&self) -> usize {
        self.memory
    }
}

impl Column {
    fn push(&mut self, slot: u32, value: Value<'_>) {
        let number = match value {
            Value::Boolean(value) => value.into(),
            Value::Integer(value) => value,
            Value::Float(value) => value.to_bits().cast_signed(),
            Value::Decimal(value) => self.push_bytes(&value.to_be_bytes()),
            Value::Text(text) => self.push_bytes(text.as_bytes()),
            Value::Bytes(bytes) => self.push_bytes(bytes),
            Value::Collection => self.items.into(),
            Value::Record => return self.slots.push(slot),
            Value::Item => {
                self.items = self.items.checked_add(1).expect("a buffer is written before it has four billion items");
                *self.numbers.last_mut().expect("an item follows the start of its collection") += 1;
                return;
            }
        };
        self.slots.push(slot);
        self.numbers.push(number);
    }

    fn push_bytes(&mut self, bytes: &[u8]) -> i64 {
        self.bytes.extend_from_slice(bytes);
        self.bytes.len() as i64
    }

    fn truncate(&mut self, slots: u32) {
        let kept = self.slots.partition_point(|slot| *slot < slots);
        truncate_and_release(&mut self.slots, kept);
        truncate_and_release(&mut self.numbers, kept);
        // In a column that has neither bytes nor items, the last number is a value, and these lines change nothing.
        let end = self.numbers.last().map_or(0, |end| usize::try_from(*end).unwrap_or(0));
        truncate_and_release(&mut self.bytes, end);
        self.items = end.min(self.items as usize) as u32;
    }

    fn memory(&self) -> usize {
        size_of::<u32>() * self.slots.capacity() + size_of::<i64>() * self.numbers.capacity() + self.bytes.capacity()
    }

    /// The bytes or the items of a value.
    pub(crate) fn range(&self, index: usize) -> Range<usize> {
        index.checked_sub(1).map_or(0, |previous| self.numbers[previous] as usize)..self.numbers[index] as usize
    }

    pub(crate) fn decimal(&self, index: usize) -> i128 {
        i128::from_be_bytes(self.bytes[self.range(index)].try_into().expect("a decimal has 16 bytes"))
    }
}

/// Gives back what a huge record has allocated, but keeps the room that ordinary growth would have left.
fn truncate_and_release<T>(list: &mut Vec<T>, length: usize) {
    list.truncate(length);
    list.shrink_to(2 * list.len());
}
