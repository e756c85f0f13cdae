// SPDX-License-Identifier: Apache-2.0
//! Unpacks a file whose checksum is correct. Creates only folders and regular files, and only below the given folder.
use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, BufReader, Read, Seek as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Component, Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use flate2::read::MultiGzDecoder;
use tar::EntryType;
use zip::ZipArchive;

/// Size of all unpacked plugins: 32 plugins of 64 MiB. The archives of Debezium have 30 to 60 MB.
const MAX_BYTES: u64 = 2 << 30;
/// Entries of all archives: 32 plugins with 500 jars and licence files each.
const MAX_ENTRIES: usize = 16_000;
/// Parts of an entry's path, which bounds the folders that have no entries of their own. Enough for Java's packages.
const MAX_DEPTH: usize = 16;
/// Headers of a tar entry, which its parser keeps in memory. A path has at most 4 KiB.
const MAX_HEADER_BYTES: u64 = 64 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum EntryKind {
    File,
    Folder,
    Other,
}

/// Counts what all artifacts have used.
#[derive(Default)]
pub(super) struct Unpacker {
    bytes: u64,
    entries: usize,
}

impl Unpacker {
    /// The content decides the format, since a URL need not end with a file name. `name` is a single part of a path.
    pub(super) fn unpack(&mut self, mut file: File, name: &str, folder: &Path) -> Result<()> {
        let mut magic = [0; 2];
        file.read_at(&mut magic, 0)?;
        file.rewind()?;
        if magic == [0x1f, 0x8b] {
            return self.unpack_tar(file, folder);
        }
        ensure!(magic == *b"PK", "it is not a jar, zip or tar.gz file");
        if !has_extension(name, "jar") {
            let archive = ZipArchive::new(BufReader::new(&file))?;
            let is_jar = archive.file_names().flatten().any(|name| has_extension(&name, "class"));
            if has_extension(name, "zip") || !is_jar {
                return self.unpack_zip(archive, folder);
            }
        }
        let name = format!("{}.jar", name.trim_end_matches(".jar"));
        file.rewind()?;
        self.add(folder, &name, EntryKind::File, file.metadata()?.len(), &mut file)
    }

    fn unpack_tar(&mut self, file: File, folder: &Path) -> Result<()> {
        let allowed = Cell::new(MAX_HEADER_BYTES);
        let mut archive = tar::Archive::new(LimitedReader { source: MultiGzDecoder::new(file), allowed: &allowed });
        for entry in archive.entries()? {
            let mut entry = entry?;
            let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            let (name, kind) = match entry.header().entry_type() {
                // `git archive` writes a comment. It counts as an entry, and creates nothing.
                EntryType::XGlobalHeader => (".", EntryKind::Folder),
                EntryType::Regular if !name.ends_with('/') => (&*name, EntryKind::File),
                EntryType::Regular | EntryType::Directory => (&*name, EntryKind::Folder),
                _ => (&*name, EntryKind::Other),
            };
            allowed.set(u64::MAX);
            self.add(folder, name, kind, entry.size(), &mut entry)?;
            allowed.set(MAX_HEADER_BYTES);
        }
        Ok(())
    }

    fn unpack_zip(&mut self, mut archive: ZipArchive<BufReader<&File>>, folder: &Path) -> Result<()> {
        for index in 0..archive.len() {
            let mut entry = archive.by_index(index)?;
            // Some tools for Windows write their own separator.
            let name = entry.name()?.replace('\\', "/");
            // `S_IFMT` and `S_IFLNK`. Maven writes folders with all bits set.
            let kind = match entry.unix_mode().map(|mode| mode & 0o170_000) {
                Some(0o120_000) => EntryKind::Other,
                _ if name.ends_with('/') => EntryKind::Folder,
                _ => EntryKind::File,
            };
            self.add(folder, &name, kind, entry.size(), &mut entry)?;
        }
        Ok(())
    }

    /// Writes an entry. Its owner and permissions are ignored.
    fn add(&mut self, folder: &Path, name: &str, kind: EntryKind, size: u64, content: &mut dyn Read) -> Result<()> {
        let entry = format!("the entry \"{name:.100}\"");
        ensure!(kind != EntryKind::Other, "{entry} is a link or a special file");
        let path = folder.join(relative_path(name, &entry)?);
        (self.entries, self.bytes) = (self.entries + 1, self.bytes.saturating_add(size));
        ensure!(self.entries <= MAX_ENTRIES, "the plugins have more than {MAX_ENTRIES} entries");
        ensure!(self.bytes <= MAX_BYTES, "the unpacked plugins have more than {} GiB", MAX_BYTES >> 30);
        if kind == EntryKind::Folder {
            return fs::create_dir_all(&path).context(entry);
        }
        ensure!(path != folder, "{entry} has no name");
        let written = fs::create_dir_all(path.parent().unwrap_or(folder))
            .and_then(|()| io::copy(&mut content.take(size + 1), &mut File::create(&path)?));
        ensure!(written.context(entry.clone())? == size, "{entry} has another size than its header says");
        Ok(())
    }
}

fn has_extension(name: &str, extension: &str) -> bool {
    Path::new(name).extension().is_some_and(|found| found.eq_ignore_ascii_case(extension))
}

fn relative_path(name: &str, entry: &str) -> Result<PathBuf> {
    let mut path = PathBuf::new();
    for part in Path::new(name).components() {
        match part {
            Component::Normal(part) => path.push(part),
            Component::CurDir => {}
            _ => bail!("{entry} has `..` or an absolute path"),
        }
    }
    ensure!(path.components().count() <= MAX_DEPTH, "{entry} is more than {MAX_DEPTH} levels deep");
    Ok(path)
}

/// Fails after a number of bytes, which can be changed while a parser owns the reader.
struct LimitedReader<'a> {
    source: MultiGzDecoder<File>,
    allowed: &'a Cell<u64>,
}

impl Read for LimitedReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.source.read(buffer)?;
        let left = self.allowed.get().checked_sub(length as u64);
        self.allowed.set(left.ok_or_else(|| io::Error::other("the headers of an entry are too large"))?);
        Ok(length)
    }
}
