// SPDX-License-Identifier: Apache-2.0
//! Manifests of another program, and damaged ones.
use std::io::Write as _;

use bytes::Bytes;
use odradek_capture_iceberg::ErrorKind::Stopped;
use odradek_capture_iceberg::{
    Entry, Error, Manifest, ManifestWriter, Snapshot, Status, encode_manifest_list, parse_manifest, parse_manifest_list,
};

use crate::world::{TODAY, World, assert_fails};

/// Spark 4.0 with Iceberg 1.12 has written these when it inserted one row into a capture's table. Each has one uncompressed block.
const LIST: &[u8] = include_bytes!("spark/list.avro");
const MANIFEST: &[u8] = include_bytes!("spark/manifest.avro");

fn entries(manifest: &Manifest, file: impl Into<Bytes>) -> Result<Vec<Entry>, Error> {
    parse_manifest(manifest, file.into())?.collect()
}

fn first_manifest() -> Manifest {
    parse_manifest_list("list", LIST.into()).unwrap().remove(0)
}

fn long(number: usize) -> Vec<u8> {
    let (mut rest, mut bytes) = (number << 1, Vec::new());
    while rest >= 0x80 {
        bytes.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    bytes.push(rest as u8);
    bytes
}

fn container(schema: &[u8], codec: &str, records: usize, block: &[u8]) -> Vec<u8> {
    let sized = |bytes: &[u8]| [&long(bytes.len()), bytes].concat();
    let header = [&b"avro.schema"[..], schema, b"avro.codec", codec.as_bytes()].map(sized).concat();
    [&b"Obj\x01\x04"[..], &header, &[0; 17], &long(records), &sized(block), &[0; 16]].concat()
}

/// The schema of [`MANIFEST`], and its only record. Each has a length of two bytes before it.
fn sample_parts() -> (&'static [u8], &'static [u8]) {
    let after = |text: &[u8]| MANIFEST.windows(text.len()).position(|window| window == text).unwrap() + text.len();
    let sized =
        |at: usize| &MANIFEST[at + 2..][..(usize::from(MANIFEST[at] & 0x7f) | usize::from(MANIFEST[at + 1]) << 7) / 2];
    (sized(after(b"avro.schema")), sized(after(&MANIFEST[MANIFEST.len() - 16..]) + 1))
}

#[tokio::test]
async fn the_files_of_spark_are_read_and_written_again_without_a_loss() {
    let list = parse_manifest_list("list", LIST.into()).unwrap();
    let figures: Vec<_> = list.iter().map(|one| (one.sequence_number, one.live_files(), one.live_rows())).collect();
    assert_eq!(figures, [(73, 1, 1), (72, 1, 10), (71, 1, 10), (70, 2, 327)]);
    assert_eq!(parse_manifest_list("list", encode_manifest_list(&Snapshot::default(), &list)).unwrap(), list);

    let entry = entries(&list[0], MANIFEST).unwrap().remove(0);
    assert_eq!((entry.status, entry.sequence_number, entry.file_sequence_number), (Status::Added, 73, Some(73)));
    assert_eq!((entry.file.day, entry.file.record_count), (Some(TODAY), 1));
    let mut writer = ManifestWriter::new(World::new().0.open().await.metadata(), &Snapshot::default());
    let copies = vec![entry; 500];
    for entry in &copies {
        writer.push(entry);
    }
    let (manifest, content) = writer.finish("copy".to_owned());
    assert_eq!(entries(&manifest, content).unwrap(), copies);
}

#[test]
fn each_codec_of_iceberg_is_read() {
    let (schema, record) = sample_parts();
    let mut deflate = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::fast());
    deflate.write_all(record).unwrap();
    let mut crc = flate2::Crc::new();
    crc.update(record);
    let snappy = [snap::raw::Encoder::new().compress_vec(record).unwrap(), crc.sum().to_be_bytes().to_vec()].concat();
    let zstandard = zstd::bulk::compress(record, 1).unwrap();
    let read = |file: Vec<u8>| entries(&Manifest::default(), file);
    for (codec, block) in [("deflate", deflate.finish().unwrap()), ("snappy", snappy), ("zstandard", zstandard)] {
        assert_eq!(read(container(schema, codec, 1, &block)).unwrap(), read(MANIFEST.to_vec()).unwrap());
    }
    assert_fails(read(container(schema, "xz", 1, record)), Stopped, "codec");
}

#[test]
fn a_manifest_that_lacks_entries_is_an_error() {
    let (schema, record) = sample_parts();
    let header_end = MANIFEST.len() - 16 - record.len() - 3;
    assert_fails(entries(&first_manifest(), &MANIFEST[..header_end]), Stopped, "shorter");
    assert_fails(entries(&Manifest::default(), &MANIFEST[..MANIFEST.len() - 1]), Stopped, "ends too early");
    assert_fails(
        entries(&Manifest::default(), container(schema, "null", 1, &record.repeat(2))),
        Stopped,
        "after its last",
    );
}

#[test]
fn hostile_files_cost_bounded_time_and_memory() {
    let huge = long(1 << 50);
    let recursive = r#"{"type": "record", "name": "a", "fields": [{"name": "a", "type": "a"}]}"#;
    let deep = format!("{}\"int\"{}", "[".repeat(10_000), "]".repeat(10_000));
    let bomb = zstd::bulk::compress(&vec![0; 1 << 20], 1).unwrap().repeat(1000);
    for (schema, codec, block, reason) in [
        (r#"{"type": "array", "items": "null"}"#, "null", &huge, "too many values"),
        (r#""bytes""#, "null", &huge, "ends too early"),
        (recursive, "null", &huge, "recursive"),
        (&deep, "null", &huge, "schema is invalid"),
        (r#""int""#, "zstandard", &bomb, "too large"),
        (r#""int""#, "snappy", &vec![0xff, 0xff, 0xff, 0x7f, 0, 0, 0, 0], "too large"),
    ] {
        assert_fails(
            parse_manifest_list("list", container(schema.as_bytes(), codec, 1, block).into()),
            Stopped,
            reason,
        );
    }
}
