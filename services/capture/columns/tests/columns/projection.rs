// SPDX-License-Identifier: Apache-2.0
//! Keys and position deletes are read from parts of files, whichever program has written them.
//!
//! pyarrow has written the files in `foreign/`. Those with keys have two row groups, and the one with gzip has pages of version 1.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use odradek_capture_columns::{Error, Projection, Record, encode_deletes};

use crate::table::Table;

type Key = (Option<Vec<u8>>, [Option<i64>; 3]);

fn chunks(file: &[u8], projection: &Projection) -> impl Iterator<Item = (usize, Vec<Bytes>)> {
    let copy = |range: &Range<u64>| Bytes::copy_from_slice(&file[range.start as usize..range.end as usize]);
    projection.ranges().iter().map(move |ranges| ranges.iter().map(copy).collect()).enumerate()
}

fn read_keys(file: &[u8]) -> Result<Vec<Key>, Error> {
    let (projection, mut rows) = (Projection::of_keys(file, &Table::new().columns)?, Vec::new());
    for (group, chunks) in chunks(file, &projection) {
        projection.read_keys(group, chunks, |row| {
            rows.push((row.key.map(<[u8]>::to_vec), [row.partition, row.offset, row.timestamp_ms]));
            Ok::<_, Error>(())
        })?;
    }
    Ok(rows)
}

fn read_deletes(file: &[u8]) -> Result<Vec<(String, i64)>, Error> {
    let (projection, mut rows) = (Projection::of_deletes(file)?, Vec::new());
    for (group, chunks) in chunks(file, &projection) {
        projection.read_deletes(group, chunks, |path, row| {
            rows.push((String::from_utf8_lossy(path).into_owned(), row));
            Ok::<_, Error>(())
        })?;
    }
    Ok(rows)
}

#[test]
fn the_keys_of_other_programs_are_read_in_each_codec() {
    let expected = [
        (Some(b"ada".repeat(30)), [Some(1), Some(7), Some(2)]),
        (None, [None; 3]),
        (None, [Some(0), Some(8), Some(-1)]),
    ];
    for file in [
        &include_bytes!("foreign/keys-none.parquet")[..],
        include_bytes!("foreign/keys-snappy.parquet"),
        include_bytes!("foreign/keys-gzip.parquet"),
    ] {
        assert_eq!(read_keys(file).unwrap(), expected);
        assert!(read_deletes(file).unwrap_err().to_string().contains("is missing"));
    }
    let deletes = read_deletes(include_bytes!("foreign/deletes-none.parquet")).unwrap();
    assert_eq!(deletes, [("a".to_owned(), 1), ("a".to_owned(), 5), ("b".to_owned(), 0)]);
}

#[test]
fn keys_and_deletes_that_span_batches_and_row_groups_come_back_in_order() {
    let (mut table, mut expected) = (Table::new(), Vec::new());
    for offset in 0..2500 {
        let key = (offset % 7 != 0).then(|| offset.to_string().into_bytes());
        table.rows.append_tombstone(&Record {
            offset,
            timestamp_ms: -offset,
            key: key.as_deref(),
            ..Record::default()
        });
        expected.push((key, [Some(0), Some(offset), Some(-offset)]));
    }
    assert_eq!(read_keys(&table.flush()).unwrap(), expected);

    let deletes = BTreeMap::from([("a", vec![3]), ("b", (0..140_000).collect())]);
    let file = encode_deletes(&deletes).unwrap();
    let expected = deletes.iter().flat_map(|(path, rows)| rows.iter().map(|row| ((*path).to_owned(), i64::from(*row))));
    assert!(read_deletes(&file.bytes).unwrap().into_iter().eq(expected));
    assert_eq!(
        (file.statistics.record_count, Projection::of_deletes(&file.bytes).unwrap().ranges().len()),
        (140_001, 2)
    );
}
