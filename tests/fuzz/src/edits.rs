// SPDX-License-Identifier: Apache-2.0
//! Changes of valid bytes and files, as the fuzzer's input describes them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;

use arbitrary::{Result, Unstructured};
use odradek_coordinator::JournalRecord;
use odradek_disk::{Disk as _, OpenMode, SimulatedDisk, read_small_file};

/// More edits of one value rarely leave anything that a parser accepts.
const MAX_EDITS: usize = 6;
/// Larger than every file that a target writes.
const MAX_FILE_BYTES: usize = 1 << 20;

/// Numbers at which lengths, offsets and times overflow or change their meaning.
pub(crate) const BOUNDARIES: [i64; 10] =
    [0, 1, -1, -2, i16::MAX as i64, i32::MAX as i64, i32::MIN as i64, i64::MAX - 1, i64::MAX, i64::MIN];

/// Takes up to `max` bytes of the input.
pub(crate) fn short_bytes<'a>(input: &mut Unstructured<'a>, max: usize) -> Result<&'a [u8]> {
    let length = input.int_in_range(0..=max)?;
    input.bytes(length.min(input.len()))
}

/// Overwrites, inserts, repeats and removes parts of `bytes`.
pub(crate) fn edit(input: &mut Unstructured<'_>, bytes: &mut Vec<u8>) -> Result<()> {
    for _ in 0..input.int_in_range(0..=MAX_EDITS)? {
        let at = input.int_in_range(0..=bytes.len())?;
        let end = |length: usize| (at + length).min(bytes.len());
        let (replaced, replacement) = match input.int_in_range(0..=6)? {
            0 => (at..end(1), vec![input.arbitrary()?]),
            1 => (at..end(4), (*input.choose(&BOUNDARIES)? as i32).to_be_bytes().to_vec()),
            2 => (at..end(8), input.choose(&BOUNDARIES)?.to_be_bytes().to_vec()),
            3 => (at..end(input.int_in_range(0..=32)?), short_bytes(input, 32)?.to_vec()),
            4 => (at..at, bytes[at..end(input.int_in_range(0..=255)?)].to_vec()),
            5 => (at..end(input.int_in_range(0..=255)?), Vec::new()),
            _ => (at..bytes.len(), Vec::new()),
        };
        bytes.splice(replaced, replacement);
    }
    Ok(())
}

/// As [`edit`], but mostly with whole words and symbols, which come from the text itself, the boundaries or the input.
pub(crate) fn edit_text(input: &mut Unstructured<'_>, text: &str) -> Result<String> {
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_';
    let original: Vec<_> = text.as_bytes().chunk_by(|left, right| is_word(left) && is_word(right)).collect();
    let words: Vec<_> = (0..original.len()).filter(|index| is_word(&original[*index][0])).collect();
    let mut tokens: Vec<_> = original.iter().copied().map(Cow::Borrowed).collect();
    for _ in 0..input.int_in_range(0..=MAX_EDITS)? {
        let (at, from) = (*input.choose(&words)?, *input.choose(&words)?);
        // Up to one of the next words: that is often a whole statement or member.
        let count = input.int_in_range(1..=16)?;
        let end = |start| words.get(words.partition_point(|word| *word < start) + count).copied().unwrap_or(start);
        match input.int_in_range(0..=5)? {
            0 | 1 => tokens[at] = original[from].into(),
            2 => tokens[at] = input.choose(&BOUNDARIES)?.to_string().into_bytes().into(),
            3 => tokens[at..end(at)].fill(Cow::default()),
            4 => drop(tokens[at].to_mut().splice(..0, original[from..end(from)].concat())),
            _ => tokens[input.choose_index(original.len())?] = short_bytes(input, 16)?.to_vec().into(),
        }
    }
    Ok(String::from_utf8_lossy(&tokens.concat()).into_owned())
}

/// CRC-32C, the checksum of all formats.
pub(crate) fn checksum(bytes: &[u8]) -> [u8; 4] {
    (crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32).to_be_bytes()
}

/// The files of one folder, by name.
#[derive(Clone, Default, Debug)]
pub(crate) struct Files(pub(crate) BTreeMap<String, Vec<u8>>);

impl Files {
    pub(crate) fn read(disk: &SimulatedDisk, folder: &Path) -> Self {
        let files = disk.list(folder).expect("the folder exists").into_iter().map(|entry| {
            let bytes = read_small_file(disk, &folder.join(&entry.name), MAX_FILE_BYTES);
            (entry.name, bytes.expect("the file is small").expect("the file is listed"))
        });
        Self(files.collect())
    }

    /// Edits, deletes and renames some files. `repair` gets the name and the content of an edited file, and corrects its
    /// checksums.
    pub(crate) fn edit(&mut self, input: &mut Unstructured<'_>, repair: fn(&str, &mut [u8])) -> Result<()> {
        for _ in 0..input.int_in_range(1..=MAX_EDITS)? {
            let Some(name) = self.0.keys().nth(input.choose_index(self.0.len())?).cloned() else { break };
            let mut bytes = self.0.remove(&name).unwrap_or_default();
            let name = match input.int_in_range(0..=5)? {
                0 => continue,
                1 => {
                    let offset =
                        if input.arbitrary()? { *input.choose(&BOUNDARIES)? } else { input.int_in_range(0..=99)? };
                    format!("{offset:020}.{}", name.rsplit('.').next().unwrap_or_default())
                }
                choice => {
                    edit(input, &mut bytes)?;
                    if choice > 2 {
                        repair(&name, &mut bytes);
                    }
                    name
                }
            };
            self.0.insert(name, bytes);
        }
        Ok(())
    }

    /// A new disk with these files in `folder`.
    pub(crate) fn to_disk(&self, folder: &Path) -> SimulatedDisk {
        let disk = SimulatedDisk::new(0);
        disk.create_dir_all(folder).expect("the disk has no faults");
        for (name, bytes) in &self.0 {
            let file = disk.open(&folder.join(name), OpenMode::CreateNew).expect("the disk has no faults");
            file.write_at(bytes, 0).expect("the disk has no faults");
        }
        disk
    }
}

/// Removes, moves and edits some records of a coordinator.
pub(crate) fn edit_journal(input: &mut Unstructured<'_>, records: &mut Vec<JournalRecord>) -> Result<()> {
    for _ in 0..input.int_in_range(0..=6)? {
        let mut record = records.remove(input.choose_index(records.len())?);
        let part = match input.int_in_range(0..=4)? {
            0 => continue,
            1 => None,
            2 => Some(&mut record.key),
            _ => record.value.as_mut(),
        };
        if let Some(part) = part {
            let mut bytes = part.to_vec();
            edit(input, &mut bytes)?;
            *part = bytes.into();
        }
        records.insert(input.int_in_range(0..=records.len())?, record);
    }
    Ok(())
}
