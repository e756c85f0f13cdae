// SPDX-License-Identifier: Apache-2.0
//! The index of a table with one row for each key: large files, and files that it must not accept.
use std::collections::BTreeMap;
use std::ops::Range;

use odradek_capture_columns::{Record, Rows};
use odradek_capture_iceberg::ErrorKind::Stopped;
use odradek_capture_iceberg::{Environment as _, Error, Mode, Outcome, Table, TableConfig, Version};

use crate::other_program::OtherProgram;
use crate::world::{SMALL, World, assert_fails, next_offset, position};

async fn open(world: &World) -> Result<Table, Error> {
    Table::open(TableConfig { mode: Mode::Latest { max_keys: 10_000 }, ..world.config(SMALL) }).await
}

/// Commits a row with about 200 random bytes for each of these keys.
async fn put(world: &World, table: &mut Table, keys: Range<i64>) -> Result<Outcome, Error> {
    let (mut append, mut rows, start) = (table.begin(), Rows::new(table.columns()), next_offset(table));
    for (offset, key) in (start..).zip(keys.clone().map(i64::to_be_bytes)) {
        let value: Vec<u8> = (0..25).flat_map(|_| world.clock.random().to_le_bytes()).collect();
        rows.append_bad(&Record { offset, key: Some(&key), value: Some(&value), ..Record::default() }, "random");
        append.key_changes().unwrap().add_row(Some(&key), Version { partition: 0, offset, timestamp_ms: 0 });
    }
    table.write_file(&mut append, 0, &rows.to_parquet(table.columns()).unwrap()).await?;
    table.commit(&mut append, &position(start + keys.end - keys.start), &BTreeMap::new()).await
}

#[tokio::test]
async fn the_keys_of_a_large_file_are_read_in_ranges() {
    let (world, _) = World::new();
    let mut table = open(&world).await.unwrap();
    assert_eq!(put(&world, &mut table, 0..3000).await, Ok(Outcome::Committed));
    assert!(world.data_files().await[0].size > 512 << 10, "the keys must lie before the part that is read first");
    assert_eq!(put(&world, &mut table, 2990..3010).await, Ok(Outcome::Committed));
    let rows = open(&world).await.unwrap().keyed_rows().await.unwrap();
    let mut offsets: Vec<i64> = rows.iter().map(|(_, version)| version.offset).collect();
    offsets.sort_unstable();
    assert!(offsets.into_iter().eq((0..2990).chain(3000..3020)));
}

#[tokio::test]
async fn equality_deletes_and_a_second_row_of_a_key_stop_the_table_until_a_rollback() {
    let (world, _) = World::new();
    let (mut table, other) = (open(&world).await.unwrap(), OtherProgram(&world));
    for keys in [0..3, 2..4] {
        assert_eq!(put(&world, &mut table, keys).await, Ok(Outcome::Committed));
    }
    let intact = other.current().await;
    other.delete_by_value().await;
    assert_fails(put(&world, &mut table, 0..1).await, Stopped, "equality deletes");
    other.roll_back(intact).await;
    // This merge ignores the delete file, so the old row of key 2 returns.
    other.compact().await;
    assert_fails(put(&world, &mut table, 0..1).await, Stopped, "have the same key");
    assert_fails(open(&world).await, Stopped, "have the same key");
    other.roll_back(intact).await;
    assert_eq!(put(&world, &mut table, 0..1).await, Ok(Outcome::Committed));
    assert_eq!(table.keyed_rows().await.unwrap().len(), 4);
}
