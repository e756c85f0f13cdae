// SPDX-License-Identifier: Apache-2.0
//! Decompresses the pages of an untrusted column chunk. The crate `parquet` would allocate whatever their headers claim.
//!
//! Only plain pages and pages with a dictionary are accepted. The decoders of the other encodings have no bounds.

use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use parquet::basic::{Compression, Encoding};
use parquet::column::page::{Page, PageMetadata, PageReader};
use parquet::column::reader::{ColumnReader, get_column_reader};
use parquet::errors::{ParquetError, Result as ParquetResult};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;

use crate::error::Error;

/// The uncompressed bytes of one page. Writers aim at 1 MiB, but a page may contain all values of a buffer.
const MAX_PAGE_BYTES: usize = 256 << 20;
/// A buffer of 64 MiB has at most this many values.
const MAX_DICTIONARY_VALUES: usize = 16 << 20;

/// A reader for the chunk whose bytes are `content`. It fails beyond these totals of uncompressed bytes and of entries.
pub(super) fn column_reader(
    chunk: &ColumnChunkMetaData,
    content: Bytes,
    max_bytes: usize,
    max_entries: usize,
) -> Result<ColumnReader, Error> {
    let builder = chunk.clone().into_builder().set_compression(Compression::UNCOMPRESSED);
    let moved = builder.set_dictionary_page_offset(None).set_data_page_offset(0).build()?;
    let pages = BoundedPages {
        compressed: SerializedPageReader::new(Arc::new(content), &moved, max_entries, None)?,
        codec: chunk.compression(),
        bytes_left: max_bytes,
        dictionary_values_left: MAX_DICTIONARY_VALUES,
        entries_left: max_entries,
    };
    Ok(get_column_reader(chunk.column_descr_ptr(), Box::new(pages)))
}

struct BoundedPages {
    compressed: SerializedPageReader<Bytes>,
    codec: Compression,
    bytes_left: usize,
    dictionary_values_left: usize,
    entries_left: usize,
}

fn read_stream(stream: impl Read, limit: usize) -> Option<Vec<u8>> {
    let mut content = Vec::new();
    (stream.take(limit as u64 + 1).read_to_end(&mut content).ok()? <= limit).then_some(content)
}

fn decompress(codec: Compression, page: &[u8], limit: usize) -> Option<Vec<u8>> {
    match codec {
        Compression::UNCOMPRESSED => read_stream(page, limit),
        Compression::GZIP(_) => read_stream(MultiGzDecoder::new(page), limit),
        Compression::SNAPPY if snap::raw::decompress_len(page).ok()? <= limit => {
            snap::raw::Decoder::new().decompress_vec(page).ok()
        }
        Compression::ZSTD(_) => match zstd::zstd_safe::get_frame_content_size(page).ok()? {
            Some(size) => zstd::bulk::decompress(page, usize::try_from(size).ok().filter(|size| *size <= limit)?).ok(),
            // Parquet's Java library does not store the size.
            None => read_stream(zstd::Decoder::with_buffer(page).ok()?, limit),
        },
        _ => None,
    }
}

impl BoundedPages {
    fn decompress(&mut self, page: &mut Page) -> Option<()> {
        let is_bounded =
            matches!(page.encoding(), Encoding::PLAIN | Encoding::RLE_DICTIONARY | Encoding::PLAIN_DICTIONARY);
        let count_left = if page.is_data_page() { &mut self.entries_left } else { &mut self.dictionary_values_left };
        *count_left = count_left.checked_sub(page.num_values() as usize).filter(|_| is_bounded)?;
        let limit = self.bytes_left.min(MAX_PAGE_BYTES);
        let buffer = match page {
            Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. } => {
                *buf = decompress(self.codec, buf, limit)?.into();
                buf
            }
            // Version 2 compresses only the values, and only if there are any.
            Page::DataPageV2 { buf, def_levels_byte_len, rep_levels_byte_len, is_compressed, .. } => {
                let (levels, values) =
                    buf.split_at_checked(*def_levels_byte_len as usize + *rep_levels_byte_len as usize)?;
                let codec = if *is_compressed && !values.is_empty() { self.codec } else { Compression::UNCOMPRESSED };
                *buf = [levels, &decompress(codec, values, limit.checked_sub(levels.len())?)?].concat().into();
                buf
            }
        };
        self.bytes_left -= buffer.len();
        Some(())
    }
}

impl PageReader for BoundedPages {
    fn get_next_page(&mut self) -> ParquetResult<Option<Page>> {
        let Some(mut page) = self.compressed.get_next_page()? else { return Ok(None) };
        match self.decompress(&mut page) {
            Some(()) => Ok(Some(page)),
            None => Err(ParquetError::General("a page is damaged, too large, or in another encoding".to_owned())),
        }
    }

    fn peek_next_page(&mut self) -> ParquetResult<Option<PageMetadata>> {
        self.compressed.peek_next_page()
    }

    fn skip_next_page(&mut self) -> ParquetResult<()> {
        self.compressed.skip_next_page()
    }
}

impl Iterator for BoundedPages {
    type Item = ParquetResult<Page>;

    fn next(&mut self) -> Option<Self::Item> {
        self.get_next_page().transpose()
    }
}
