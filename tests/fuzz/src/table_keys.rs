// SPDX-License-Identifier: Apache-2.0
//! The keys in a table's data files and the positions in its delete files, which other programs may write. A file that is
//! accepted yields exactly the rows that its footer announces, since the position of each later row depends on that.

use arbitrary::{Result, Unstructured};
use bytes::Bytes;
use odradek_capture_columns::{Columns, Error, Projection};

use crate::edits::edit;

/// pyarrow has written these. The first one is the delete file.
const FILES: [&[u8]; 4] = [
    include_bytes!("../../../services/capture/columns/tests/columns/foreign/deletes-none.parquet"),
    include_bytes!("../../../services/capture/columns/tests/columns/foreign/keys-none.parquet"),
    include_bytes!("../../../services/capture/columns/tests/columns/foreign/keys-snappy.parquet"),
    include_bytes!("../../../services/capture/columns/tests/columns/foreign/keys-gzip.parquet"),
];
/// A few bytes can repeat a row billions of times, so callers bound the rows.
const MAX_ROWS: i64 = 100_000;

/// The target.
pub fn check(input: &mut Unstructured<'_>) -> Result<()> {
    let index = input.choose_index(FILES.len())?;
    let (has_deletes, mut file) = (index == 0, FILES[index].to_vec());
    edit(input, &mut file)?;
    // The reader turns the panics of the crate `parquet` into errors, but libFuzzer's hook would end the process first.
    let hook = std::panic::take_hook();
    let counts = count_rows(&file, has_deletes);
    std::panic::set_hook(hook);
    assert!(counts.is_none_or(|(read, announced)| read == announced), "{counts:?}");
    Ok(())
}

/// The rows that are read, and the rows according to the footer. `None` if the file is rejected.
fn count_rows(file: &[u8], has_deletes: bool) -> Option<(i64, i64)> {
    let projection =
        if has_deletes { Projection::of_deletes(file) } else { Projection::of_keys(file, &Columns::for_files()) };
    let projection = projection.ok().filter(|projection| projection.rows() <= MAX_ROWS)?;
    let mut rows = 0;
    for (group, ranges) in projection.ranges().iter().enumerate() {
        let chunks =
            ranges.iter().map(|range| file.get(range.start as usize..range.end as usize).map(Bytes::copy_from_slice));
        let chunks = chunks.collect::<Option<_>>()?;
        let mut count = || {
            rows += 1;
            Ok::<_, Error>(())
        };
        let outcome = if has_deletes {
            projection.read_deletes(group, chunks, |_, _| count())
        } else {
            projection.read_keys(group, chunks, |_| count())
        };
        outcome.ok()?;
    }
    Some((rows, projection.rows()))
}
