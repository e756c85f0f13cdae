// SPDX-License-Identifier: Apache-2.0
//! Joins files of one table, which may have been written with older schemas.
//!
//! The levels of a leaf never change when a table evolves, so its entries are copied without assembling rows.

use bytes::Bytes;
use parquet::column::writer::ColumnWriter;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};

use super::layout::{Layout, Leaf, Step};
use super::reader::{BATCH_ROWS, FileReader, MAX_CHUNK_ENTRIES, contain_panic};
use super::writer::{self, Batch, Levels, ParquetFile};
use crate::error::Error;
use crate::kafka_column::KafkaIds;
use crate::schema::TableSchema;

/// The uncompressed bytes at which a row group of the result ends. This is Iceberg's default.
const ROW_GROUP_BYTES: i64 = 128 << 20;

/// The entries of a leaf at which a row group of the result ends, so that the result can be merged again.
const ROW_GROUP_ENTRIES: i64 = MAX_CHUNK_ENTRIES as i64 / 4;

/// The size of the result, which is in memory: four times the 64 MiB up to which files are merged.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// The entries and bytes of values that a merge copies, which bounds its time. Small pages can repeat a value billions
/// of times. This allows 64 MiB that were compressed to a 250th.
const MAX_WORK: u64 = 16 << 30;

/// Writes the rows of the files, in their order, into one file with this schema.
///
/// Columns match by field id. A column that a file lacks becomes null, a promoted one is converted, and a dropped one
/// is left out. `schema` and `last_column_id` must come from the same metadata of the table as the list of files.
///
/// Beside the files and the result, the memory holds only a batch of rows of one column.
///
/// # Errors
/// Fails if a file is damaged, exceeds a bound, was not written by the capture, or does not match the schema.
pub fn merge_parquet(schema: &TableSchema, last_column_id: i32, files: &[Bytes]) -> Result<ParquetFile, Error> {
    let whole: Vec<_> = files.iter().map(|file| (file.clone(), Vec::new())).collect();
    merge_parquet_without(schema, last_column_id, &whole)
}

/// As [`merge_parquet`], but leaves out the listed rows of each file. Their positions count from 0, and must ascend.
///
/// # Errors
/// Fails as [`merge_parquet`] does.
pub fn merge_parquet_without(
    schema: &TableSchema,
    last_column_id: i32,
    files: &[(Bytes, Vec<u32>)],
) -> Result<ParquetFile, Error> {
    assert!(files.iter().all(|(_, deleted)| deleted.is_sorted_by(|left, right| left < right)), "the rows must ascend");
    let (layout, ids) = (Layout::new(schema, last_column_id)?, KafkaIds::find(schema)?);
    contain_panic(|| {
        let inputs: Vec<_> =
            files.iter().map(|(file, _)| Input::open(file, &layout, &ids)).collect::<Result<_, _>>()?;
        let mut file = writer::create(&layout)?;
        let mut progress = Progress::default();
        for parts in row_groups(&inputs, files) {
            let mut group = file.next_row_group()?;
            for (index, leaf) in layout.leaves.iter().enumerate() {
                let mut chunk = group.next_column()?.expect("the file has each leaf");
                let mut output = Output { writer: chunk.untyped(), leaf, progress: &mut progress };
                for part in &parts {
                    part.copy(index, &mut output)?;
                }
                chunk.close()?;
                progress.closed_bytes += std::mem::take(&mut progress.open_bytes);
            }
            group.close()?;
        }
        writer::finish(file, &layout, &ids)
    })
}

/// For each row group of the result, the row groups that it joins.
fn row_groups<'a>(inputs: &'a [Input], files: &'a [(Bytes, Vec<u32>)]) -> Vec<Vec<Part<'a>>> {
    let mut groups = Vec::<Vec<_>>::new();
    let (mut bytes, mut entries) = (0_i64, 0_i64);
    for (input, (_, deleted)) in inputs.iter().zip(files) {
        let (mut next_row, mut deleted) = (0, &deleted[..]);
        for part in input.file.metadata.row_groups() {
            let first_row = next_row;
            next_row += part.num_rows();
            let (within, behind) = deleted.split_at(deleted.partition_point(|row| i64::from(*row) < next_row));
            deleted = behind;
            if within.len() as i64 == part.num_rows() {
                continue;
            }
            let kept = Part { input, group: part, first_row, deleted: within };
            let part_entries = part.columns().iter().map(ColumnChunkMetaData::num_values).max().unwrap_or(0);
            (bytes, entries) = (bytes.saturating_add(part.total_byte_size()), entries.saturating_add(part_entries));
            if let Some(group) = groups.last_mut().filter(|_| bytes <= ROW_GROUP_BYTES && entries <= ROW_GROUP_ENTRIES)
            {
                group.push(kept);
            } else {
                groups.push(vec![kept]);
                (bytes, entries) = (part.total_byte_size(), part_entries);
            }
        }
    }
    groups
}

struct Input {
    file: FileReader,
    /// For each leaf of the result.
    sources: Vec<Source>,
}

/// Where a leaf of the result gets its entries in one file. The numbers are indexes of the file's leaves.
enum Source {
    Same(usize),
    /// The file lacks the leaf, but has a struct around it. Another leaf of that struct shows where it is present.
    Sibling(usize, Step),
    /// The file lacks the whole top-level column.
    Missing,
}

impl Input {
    fn open(bytes: &Bytes, layout: &Layout, ids: &KafkaIds) -> Result<Self, Error> {
        let file = FileReader::open(bytes)?;
        if !file.leaves.iter().any(|leaf| leaf.last().id == ids.offset) {
            return Err(Error::file("the file lacks the offsets of its rows"));
        }
        for step in file.leaves.iter().flat_map(|leaf| &leaf.path) {
            layout.check_keeps(step.id)?;
        }
        let sources = layout.leaves.iter().map(|leaf| find_source(leaf, &file.leaves)).collect::<Result<_, _>>()?;
        Ok(Self { file, sources })
    }
}

/// A row group of an input.
struct Part<'a> {
    input: &'a Input,
    group: &'a RowGroupMetaData,
    /// The position of its first row in the file.
    first_row: i64,
    /// The positions in the file of its rows that are left out.
    deleted: &'a [u32],
}

/// Keeps the items whose flag is set.
fn retain<T>(items: &mut Vec<T>, flags: impl IntoIterator<Item = bool>) {
    let mut flags = flags.into_iter();
    items.retain(|_| flags.next() == Some(true));
}

impl Part<'_> {
    /// Reads a leaf of the file, without the entries of the deleted rows.
    fn read(&self, leaf: usize, mut consume: impl FnMut(Levels, Batch) -> Result<(), Error>) -> Result<(), Error> {
        let file = &self.input.file;
        if self.deleted.is_empty() {
            return file.read(self.group, leaf, consume);
        }
        let (present, mut deleted) = (file.leaves[leaf].last().definition, self.deleted.iter().peekable());
        let (mut row, mut is_kept) = (self.first_row - 1, true);
        file.read(self.group, leaf, |mut levels, mut batch| {
            let mut kept = Vec::with_capacity(levels.definition.len());
            for entry in 0..levels.definition.len() {
                if levels.repetition.get(entry).is_none_or(|level| *level == 0) {
                    row += 1;
                    is_kept = deleted.next_if(|next| i64::from(**next) == row).is_none();
                }
                kept.push(is_kept);
            }
            let values =
                kept.iter().zip(&levels.definition).filter(|(_, level)| **level == present).map(|(kept, _)| *kept);
            match &mut batch {
                Batch::Numbers(all) => retain(all, values),
                Batch::Decimals(all) => retain(all, values),
                Batch::Bytes(all) => retain(all, values),
            }
            retain(&mut levels.definition, kept.iter().copied());
            retain(&mut levels.repetition, kept);
            if levels.definition.is_empty() { Ok(()) } else { consume(levels, batch) }
        })
    }

    fn copy(&self, leaf: usize, output: &mut Output<'_, '_>) -> Result<(), Error> {
        let nulls = Batch::empty(&output.leaf.primitive);
        match self.input.sources[leaf] {
            Source::Same(index) => self.read(index, |levels, batch| output.write(&levels, &batch)),
            Source::Sibling(index, shared) => self.read(index, |levels, _| {
                output.progress.work += levels.definition.len() as u64;
                output.write(&cut_levels(&levels, shared), &nulls)
            }),
            Source::Missing => {
                let rows = self.group.num_rows() as usize - self.deleted.len();
                (0..rows).step_by(BATCH_ROWS).try_for_each(|start| {
                    let zeros = vec![0; BATCH_ROWS.min(rows - start)];
                    output.write(&Levels { definition: zeros.clone(), repetition: zeros }, &nulls)
                })
            }
        }
    }
}

fn find_source(wanted: &Leaf, leaves: &[Leaf]) -> Result<Source, Error> {
    let id = wanted.last().id;
    if let Some(index) = leaves.iter().position(|leaf| leaf.last().id == id) {
        let Leaf { path, primitive } = &leaves[index];
        let is_convertible = *primitive == wanted.primitive || primitive.promotes_to(&wanted.primitive);
        return if *path == wanted.path && is_convertible { Ok(Source::Same(index)) } else { Err(Error::Column(id)) };
    }
    let shared_steps =
        |leaf: &Leaf| leaf.path.iter().zip(&wanted.path).take_while(|(left, right)| left == right).count();
    let nearest = leaves.iter().enumerate().map(|(index, leaf)| (shared_steps(leaf), index)).max();
    let Some((steps @ 1.., index)) = nearest else { return Ok(Source::Missing) };
    // Only a struct gets new children. The children of a list or a map have a higher repetition level than it has.
    match wanted.path[steps - 1..] {
        [shared, child, ..] if child.repetition == shared.repetition => Ok(Source::Sibling(index, shared)),
        _ => Err(Error::Column(id)),
    }
}

/// The levels of a field of the struct `shared` that is always null, from the levels of another leaf in that struct.
fn cut_levels(sibling: &Levels, shared: Step) -> Levels {
    let repetitions = sibling.repetition.iter().copied().chain(std::iter::repeat(0));
    let entries = sibling.definition.iter().zip(repetitions).filter(|(_, repetition)| *repetition <= shared.repetition);
    let (definition, repetition) =
        entries.map(|(level, repetition)| (shared.definition.min(*level), repetition)).unzip();
    Levels { definition, repetition }
}

#[derive(Default)]
struct Progress {
    work: u64,
    /// The bytes of the finished chunks.
    closed_bytes: u64,
    /// The bytes of the current chunk.
    open_bytes: u64,
}

/// One leaf in one row group of the result.
struct Output<'a, 'w> {
    writer: &'a mut ColumnWriter<'w>,
    leaf: &'a Leaf,
    progress: &'a mut Progress,
}

impl Output<'_, '_> {
    fn write(&mut self, levels: &Levels, batch: &Batch) -> Result<(), Error> {
        let bytes =
            if let Batch::Bytes(values) = batch { values.iter().map(|value| value.data().len()).sum() } else { 0 };
        self.progress.work += (levels.definition.len() + bytes) as u64;
        if self.progress.work > MAX_WORK || self.progress.closed_bytes + self.progress.open_bytes > MAX_FILE_BYTES {
            return Err(Error::file("the merged file would be too large"));
        }
        self.progress.open_bytes = writer::write(self.writer, self.leaf, levels, batch)?;
        Ok(())
    }
}
