// SPDX-License-Identifier: Apache-2.0
//! Codecs: round trips, formats of other writers, corrupt data, and decompression bombs.

use std::io::{Read as _, Write as _};

use odradek_model::TopicSettings;
use odradek_records::{
    BatchBuilder, BatchOptions, Compression, DecompressError, ProduceRules, compress, decompress, validate_produced,
};
use proptest::prelude::*;

const MAX_BYTES: usize = 1024 * 1024;

fn text(length: usize) -> Vec<u8> {
    (0..length).map(|i| b"odradek spool of thread "[(i + i / 700) % 24]).collect()
}

fn corrupt(result: &Result<Vec<u8>, DecompressError>) -> bool {
    matches!(result, Err(DecompressError::Corrupt { .. }))
}

#[test]
fn codecs_round_trip_and_detect_truncation() {
    for codec in Compression::ALL {
        for length in [0, 1, 100, 32 * 1024, 65_536, 65_537, 300_000] {
            let plain = text(length);
            let packed = compress(codec, &plain);
            assert!(decompress(codec, &packed, length) == Ok(plain), "{codec:?} {length}");
        }
        if codec == Compression::None {
            continue;
        }
        let plain = text(40_000);
        let packed = compress(codec, &plain);
        assert!(packed.len() < 20_000, "{codec:?} compresses");
        for cut in 0..packed.len() {
            // A cut between two blocks or inside the trailer may return a prefix of the text.
            match decompress(codec, &packed[..cut], MAX_BYTES) {
                Err(DecompressError::Corrupt { .. }) => {}
                Ok(begin) => assert!(
                    plain.starts_with(&begin) && (codec == Compression::Snappy || begin.is_empty()),
                    "{codec:?} cut at {cut}"
                ),
                Err(error) => panic!("{codec:?} cut at {cut}: {error}"),
            }
        }
    }
}

#[test]
fn corrupt_data_never_panics_or_exceeds_the_limit() {
    for codec in Compression::ALL {
        let packed = compress(codec, &text(3_000));
        for bit in 0..packed.len() * 8 {
            let mut flipped = packed.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            if let Ok(bytes) = decompress(codec, &flipped, 4_000) {
                assert!(bytes.len() <= 4_000);
            }
        }
    }
}

#[test]
fn the_limit_is_exact() {
    for codec in Compression::ALL {
        let packed = compress(codec, &text(200_000));
        assert!(decompress(codec, &packed, 200_000).is_ok());
        assert_eq!(decompress(codec, &packed, 199_999), Err(DecompressError::TooLarge { limit: 199_999 }));
    }
}

#[test]
fn decompression_bombs_stop_at_the_limit() {
    let zeros = vec![0; 64 * MAX_BYTES];
    for codec in [Compression::Gzip, Compression::Lz4, Compression::Zstd, Compression::Snappy] {
        let bomb = compress(codec, &zeros);
        assert!(bomb.len() < 4 * MAX_BYTES, "{codec:?}: {}", bomb.len());
        assert_eq!(
            decompress(codec, &bomb, MAX_BYTES),
            Err(DecompressError::TooLarge { limit: MAX_BYTES }),
            "{codec:?}"
        );
    }
    // A raw snappy block of five bytes that declares 4 GiB.
    assert!(corrupt(&decompress(Compression::Snappy, &[0xff, 0xff, 0xff, 0xff, 0x0f, 0, 0], MAX_BYTES)));
}

#[test]
fn snappy_accepts_a_raw_block_and_repeated_headers() {
    let plain = text(50_000);
    let raw = snap::raw::Encoder::new().compress_vec(&plain).expect("compresses");
    assert_eq!(decompress(Compression::Snappy, &raw, MAX_BYTES).as_ref(), Ok(&plain));
    let framed = compress(Compression::Snappy, &plain);
    assert_eq!(&framed[..16], b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01");
    let twice = [framed.clone(), framed].concat();
    assert_eq!(decompress(Compression::Snappy, &twice, MAX_BYTES), Ok([plain.clone(), plain].concat()));
}

#[test]
fn concatenated_gzip_members_and_zstd_frames_are_accepted() {
    for codec in [Compression::Gzip, Compression::Zstd] {
        let (one, two) = (text(1_000), text(70_000));
        let packed = [compress(codec, &one), compress(codec, &two)].concat();
        assert!(decompress(codec, &packed, MAX_BYTES) == Ok([one, two].concat()), "{codec:?}");
    }
}

#[test]
fn no_codec_accepts_padding_in_which_a_batch_could_hide() {
    for codec in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        for padding in [&[0][..], &[0; 4], &[0; 64], &[0, 0, 0, 1, 0]] {
            let padded = [&compress(codec, b"abc"), padding].concat();
            assert!(corrupt(&decompress(codec, &padded, MAX_BYTES)), "{codec:?} {padding:?}");
        }
    }
}

#[test]
fn gzip_headers_and_trailers_are_checked_like_by_flate2() {
    let packed = compress(Compression::Gzip, &text(100));
    for flags in 0..32 {
        let mut member = vec![0x1f, 0x8b, 8, flags, 1, 2, 3, 4, 0, 3];
        for (flag, field) in [(4, &b"\x03\0a\0b"[..]), (8, b"name\0"), (16, b"comment\0")] {
            if flags & flag != 0 {
                member.extend(field);
            }
        }
        if flags & 2 != 0 {
            let mut checksum = flate2::Crc::new();
            checksum.update(&member);
            member.extend((checksum.sum() as u16).to_le_bytes());
        }
        member.extend(&packed[10..]);
        assert_eq!(decompress(Compression::Gzip, &member, MAX_BYTES), Ok(text(100)), "flags {flags}");
        for bit in 0..member.len() * 8 {
            let mut flipped = member.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            let mut plain = Vec::new();
            let expected = flate2::bufread::GzDecoder::new(&flipped[..]).read_to_end(&mut plain).map(|_| plain);
            assert_eq!(
                decompress(Compression::Gzip, &flipped, MAX_BYTES).ok(),
                expected.ok(),
                "flags {flags}, bit {bit}"
            );
        }
    }
}

#[test]
fn gzip_cannot_refer_to_the_previous_batch() {
    let mut encoder = flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
    encoder.write_all(&text(500)).and_then(|()| encoder.flush()).expect("memory");
    let first = std::mem::take(encoder.get_mut());
    encoder.write_all(&text(500)).expect("memory");
    let second = encoder.finish().expect("memory");
    let whole = compress(Compression::Gzip, &text(500));
    let (header, trailer) = (&whole[..10], &whole[whole.len() - 8..]);
    assert!(corrupt(&decompress(Compression::Gzip, &[header, &first].concat(), MAX_BYTES)));
    assert_eq!(
        decompress(Compression::Gzip, &[header, &second, trailer].concat(), MAX_BYTES),
        Err(DecompressError::Corrupt { codec: "gzip", cause: "invalid data" })
    );
}

#[test]
fn an_error_does_not_affect_the_next_batch() {
    let ordinary = ProduceRules::new(&TopicSettings::default(), 12);
    let limited = ProduceRules { decompressed_bytes_max: 150_000, ..ordinary.clone() };
    for &compression in &Compression::ALL[1..] {
        let mut builder = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
        for _ in 0..300 {
            builder.append(0, None, Some(&text(1_000)), &[]);
        }
        let batch = builder.build();
        // Stops within a frame, with a part of a record in the buffer.
        assert!(validate_produced(&batch, &limited, 0, &mut 0).is_err());
        assert_eq!(validate_produced(&batch, &ordinary, 0, &mut 0).err(), None, "{compression:?}");
    }
}

#[test]
fn zstd_works_at_the_highest_level_without_a_declared_size() {
    let plain = text(500_000);
    let mut encoder = zstd::stream::Encoder::new(Vec::new(), 22).expect("an encoder");
    encoder.write_all(&plain).expect("memory");
    let packed = encoder.finish().expect("memory");
    assert_eq!(decompress(Compression::Zstd, &packed, MAX_BYTES), Ok(plain));
}

#[test]
fn lz4_accepts_all_block_sizes_and_checksums_but_not_linked_blocks() {
    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};
    let plain = text(700_000);
    let pack = |info: FrameInfo| {
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(&plain).expect("memory");
        encoder.finish().expect("memory")
    };
    for size in [BlockSize::Max64KB, BlockSize::Max256KB, BlockSize::Max1MB, BlockSize::Max4MB] {
        for checksums in [false, true] {
            let info = FrameInfo::new().block_mode(BlockMode::Independent).block_size(size);
            let info = info.block_checksums(checksums).content_checksum(checksums);
            let info = info.content_size(checksums.then_some(plain.len() as u64));
            let packed = pack(info);
            assert_eq!(decompress(Compression::Lz4, &packed, MAX_BYTES).as_ref(), Ok(&plain));
            let mut broken = packed.clone();
            broken[30] ^= 1;
            assert!(!checksums || corrupt(&decompress(Compression::Lz4, &broken, MAX_BYTES)));
            broken = packed;
            broken[5] ^= 1;
            assert!(corrupt(&decompress(Compression::Lz4, &broken, MAX_BYTES)));
        }
    }
    let linked = pack(FrameInfo::new().block_mode(BlockMode::Linked).block_size(BlockSize::Max64KB));
    assert!(corrupt(&decompress(Compression::Lz4, &linked, MAX_BYTES)));
}

proptest! {
    #[test]
    fn random_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300), id in 0..5u8) {
        let codec = Compression::from_id(id).expect("a codec");
        if let Ok(out) = decompress(codec, &bytes, 10_000) {
            prop_assert!(out.len() <= 10_000);
        }
        prop_assert_eq!(decompress(codec, &compress(codec, &bytes), bytes.len()), Ok(bytes));
    }
}
