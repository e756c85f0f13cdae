// SPDX-License-Identifier: Apache-2.0
//! An object store in a directory, with one file for each object. Several processes may share it.
//!
//! An upload is written to a temporary file, fsynced, and then renamed, so no reader ever sees a part of an object. A
//! conditional upload makes a hard link instead, which fails if the name exists.
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, BufWriter, ErrorKind, Write as _};
use std::ops::Range;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Semaphore;

use crate::config::StoreUrl;
use crate::error::{Operation, StoreErrorKind, StoreFailure};
use crate::key::{check_key, check_prefix};
use crate::silence::with_default_timeout;
use crate::store::{
    MAX_PAGE_ITEMS, ObjectInfo, ObjectStore, Page, StoreFuture, check_deletion, check_range, has_content,
};

/// The directory of the temporary files. No key begins with a dot.
const UPLOADS: &str = ".uploads";
/// A temporary file of this age is the leftover of a crash, since its operation timed out long ago. If its writer is only
/// paused, the removal makes that upload fail.
const MAX_UPLOAD_AGE: Duration = Duration::from_mins(10);
/// Enough to let reads overlap with fsyncs. A file system that hangs takes no more of the runtime's blocking threads.
const MAX_THREADS: usize = 4;
/// An attempt fails only if a deletion removes an empty directory between two system calls of the upload.
const MAX_RENAME_ATTEMPTS: usize = 16;

/// The objects below a root directory. Operations run on the blocking threads of the runtime that polls them.
#[derive(Clone, Debug)]
pub struct DirectoryStore {
    root: Arc<Path>,
    threads: Arc<Semaphore>,
}

impl DirectoryStore {
    /// A store in `root`. **The store never creates that directory**, because a missing mount would then look like an empty
    /// bucket. While it is missing, all operations fail with [`StoreErrorKind::InvalidConfig`].
    pub fn new(root: impl Into<PathBuf>) -> Self {
        let root: PathBuf = root.into();
        Self { root: root.into(), threads: Arc::new(Semaphore::new(MAX_THREADS)) }
    }

    /// Calls `work` with the root and the key on a blocking thread.
    fn run<'a, T: Send + 'static>(
        &'a self,
        operation: Operation,
        key: &'a str,
        work: impl FnOnce(&Path, &str) -> Result<T, StoreFailure> + Send + 'static,
    ) -> StoreFuture<'a, T> {
        let (root, threads, owned_key) = (Arc::clone(&self.root), Arc::clone(&self.threads), key.to_owned());
        let on_thread = async move {
            let permit = threads.acquire_owned().await.expect("the semaphore is never closed");
            let thread = tokio::task::spawn_blocking(move || {
                let _permit = permit;
                // The root may appear or vanish during the work, which would then find files missing.
                check_root(&root)?;
                let result = work(&root, &owned_key);
                check_root(&root).and(result)
            });
            thread.await.unwrap_or_else(|error| Err(StoreErrorKind::Unavailable.because(error.to_string())))
        };
        Box::pin(async move {
            let result = with_default_timeout(on_thread).await;
            result.map_err(|failure| failure.during(operation, format!("file://{}", self.root.display()), key))
        })
    }
}

impl ObjectStore for DirectoryStore {
    fn put<'a>(&'a self, key: &'a str, chunks: Vec<Bytes>) -> StoreFuture<'a, ()> {
        self.run(Operation::Put, key, move |root, key| {
            write_object(root, key, replace, |file| {
                let mut writer = BufWriter::new(file);
                chunks.iter().try_for_each(|chunk| writer.write_all(chunk))?;
                writer.flush()
            })
        })
    }

    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> StoreFuture<'a, bool> {
        self.run(Operation::Put, key, move |root, key| {
            write_object(root, key, link_if_absent, |file| file.write_all(&content))?;
            has_content(read_object(root, key, content.len()), &content)
        })
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.run(Operation::Get, key, move |root, key| {
            let length = check_range(&range)?;
            let (file, size) = open_object(root, key)?;
            if range.end > size { Err(StoreFailure::too_short(size, &range)) } else { read(&file, range.start, length) }
        })
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        self.run(Operation::Get, key, move |root, key| read_object(root, key, max_bytes))
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<ObjectInfo>> {
        let (after, max_items) = (start_after.unwrap_or_default().to_owned(), max_items.clamp(1, MAX_PAGE_ITEMS));
        self.run(Operation::List, prefix, move |root, prefix| {
            check_prefix(prefix)?;
            let mut objects = Vec::new();
            find_objects(root, prefix, &after, max_items + 1, &mut objects)?;
            Ok(Page::first(max_items, objects))
        })
    }

    fn list_prefixes<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<String>> {
        let (after, max_items) = (start_after.unwrap_or_default().to_owned(), max_items.clamp(1, MAX_PAGE_ITEMS));
        self.run(Operation::List, prefix, move |root, prefix| {
            check_prefix(prefix)?;
            let children = first_entries(root, prefix, |name| name.ends_with('/') && name > after.as_str())?;
            Ok(Page::first(max_items, children))
        })
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        let owned_keys = keys.to_vec();
        self.run(Operation::Delete, keys.first().map_or("", String::as_str), move |root, _| {
            check_deletion(&owned_keys)?;
            let mut directories = BTreeSet::new();
            for key in &owned_keys {
                unless_missing(fs::remove_file(root.join(key)))?;
                directories.extend(parents(key));
            }
            // In this order, a directory comes before its parent. Only an empty one can be removed.
            for directory in directories.into_iter().rev().map(|directory| root.join(directory)) {
                if fs::remove_dir(&directory).is_err() {
                    sync_directory(&directory)?;
                }
            }
            sync_directory(root)
        })
    }

    fn copy<'a>(&'a self, source: &'a StoreUrl, from: &'a str, to: &'a str) -> StoreFuture<'a, ()> {
        let (source, from) = (source.clone(), from.to_owned());
        self.run(Operation::Copy, to, move |root, to| {
            let mut original = open_source(&source, &from).map_err(|failure| failure.while_copying(&source, &from))?;
            write_object(root, to, replace, |file| io::copy(&mut original, file).map(drop))
        })
    }
}

/// Never gives [`StoreErrorKind::NotFound`], since an error alone does not say which file is missing.
impl From<io::Error> for StoreFailure {
    fn from(error: io::Error) -> Self {
        let is_denied = matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem);
        let kind = if is_denied { StoreErrorKind::Denied } else { StoreErrorKind::Unavailable };
        kind.because(error.to_string())
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        result => result.map(Some),
    }
}

fn check_root(root: &Path) -> Result<(), StoreFailure> {
    if unless_missing(fs::metadata(root))?.is_some_and(|metadata| metadata.is_dir()) {
        return Ok(());
    }
    let reason = format!("the directory {} does not exist; create, mount or restore it", root.display());
    Err(StoreErrorKind::InvalidConfig.because(reason))
}

/// The directories between the root and an object, outermost first.
fn parents(key: &str) -> impl Iterator<Item = &str> {
    key.match_indices('/').map(move |(slash, _)| &key[..slash])
}

/// Returns the file of an object, and its size.
fn open_object(root: &Path, key: &str) -> Result<(File, u64), StoreFailure> {
    check_key(key)?;
    let file = unless_missing(File::open(root.join(key)))?.ok_or_else(StoreFailure::not_found)?;
    let metadata = file.metadata()?;
    if metadata.is_dir() { Err(StoreFailure::not_found()) } else { Ok((file, metadata.len())) }
}

/// Opens the source of a copy. A missing mount must not look like a missing object.
fn open_source(source: &StoreUrl, key: &str) -> Result<File, StoreFailure> {
    let StoreUrl::Directory(root) = source else {
        return Err(StoreErrorKind::InvalidRequest.because("a directory can only copy from a directory"));
    };
    check_root(root)?;
    let opened = open_object(root, key);
    check_root(root).and(opened).map(|(file, _)| file)
}

fn read(file: &File, position: u64, length: usize) -> Result<Bytes, StoreFailure> {
    let mut bytes = vec![0_u8; length];
    file.read_exact_at(&mut bytes, position)?;
    Ok(bytes.into())
}

fn read_object(root: &Path, key: &str, max_bytes: usize) -> Result<Bytes, StoreFailure> {
    let (file, size) = open_object(root, key)?;
    if size > max_bytes as u64 { Err(StoreFailure::too_large(max_bytes)) } else { read(&file, 0, size as usize) }
}

/// Moves a temporary file, which is the first argument, to the path of its object.
type Publish = fn(&Path, &Path) -> io::Result<()>;

fn replace(temporary: &Path, target: &Path) -> io::Result<()> {
    fs::rename(temporary, target)
}

fn link_if_absent(temporary: &Path, target: &Path) -> io::Result<()> {
    match fs::hard_link(temporary, target) {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        _ => unless_missing(fs::remove_file(temporary)).map(drop),
    }
}

fn write_object(
    root: &Path,
    key: &str,
    publish: Publish,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> Result<(), StoreFailure> {
    check_key(key)?;
    let uploads = root.join(UPLOADS);
    create_directory(&uploads)?;
    remove_leftovers(&uploads)?;
    // Process ids would not be unique among containers.
    let temporary = uploads.join(format!("{:016x}", RandomState::new().hash_one(key)));
    // Objects may contain secrets, so users outside of the owner's group must not read them.
    let mut file = File::options().write(true).create_new(true).mode(0o640).open(&temporary)?;
    if let Err(error) =
        fill(&mut file).and_then(|()| file.sync_all()).and_then(|()| rename(&temporary, root, key, publish))
    {
        // If this fails too, a later upload removes the file.
        let _ = fs::remove_file(&temporary);
        return Err(error.into());
    }
    // Even a directory that existed may not be durable: another process may just have created it.
    parents(key).try_for_each(|parent| sync_directory(&root.join(parent)))?;
    sync_directory(root)
}

fn rename(temporary: &Path, root: &Path, key: &str, publish: Publish) -> io::Result<()> {
    let attempt = || -> io::Result<()> {
        parents(key).try_for_each(|parent| create_directory(&root.join(parent)))?;
        publish(temporary, &root.join(key))
    };
    for _ in 1..MAX_RENAME_ATTEMPTS {
        if unless_missing(attempt())?.is_some() {
            return Ok(());
        }
    }
    attempt()
}

fn create_directory(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        result => result,
    }
}

/// A missing directory needs no fsync, because a deletion has removed it with its last object.
fn sync_directory(path: &Path) -> Result<(), StoreFailure> {
    if let Some(directory) = unless_missing(File::open(path))? {
        directory.sync_all()?;
    }
    Ok(())
}

fn remove_leftovers(uploads: &Path) -> io::Result<()> {
    for entry in fs::read_dir(uploads)?.flatten() {
        let modified = entry.metadata().and_then(|metadata| metadata.modified());
        if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > MAX_UPLOAD_AGE)) {
            // Another process may be faster, and a leftover must not stop uploads.
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}

/// The lowest wanted keys and prefixes directly below `prefix`: at most one more than fit into a page.
fn first_entries(root: &Path, prefix: &str, is_wanted: impl Fn(&str) -> bool) -> io::Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    for entry in unless_missing(fs::read_dir(root.join(prefix)))?.into_iter().flatten() {
        let entry = entry?;
        let file_name = entry.file_name().to_string_lossy().into_owned();
        let Some(file_type) = unless_missing(entry.file_type())? else { continue };
        // Reads follow a link to a directory, so listings must follow it too.
        let is_directory = file_type.is_dir() || (file_type.is_symlink() && fs::metadata(entry.path())?.is_dir());
        let name = format!("{prefix}{file_name}{}", if is_directory { "/" } else { "" });
        // This skips the temporary files, and `lost+found` in the root of a volume.
        if check_key(&file_name).is_ok() && is_wanted(&name) {
            names.insert(name);
        }
        if names.len() > MAX_PAGE_ITEMS + 1 {
            names.pop_last();
        }
    }
    Ok(names)
}

/// Appends the objects below `prefix` that sort after `after`, in order, until `found` has `limit` objects.
fn find_objects(root: &Path, prefix: &str, after: &str, limit: usize, found: &mut Vec<ObjectInfo>) -> io::Result<()> {
    let mut visited = String::new();
    loop {
        let names = first_entries(root, prefix, |name| {
            name > visited.as_str() && (name > after || (name.ends_with('/') && after.starts_with(name)))
        })?;
        let is_complete = names.len() <= MAX_PAGE_ITEMS;
        for name in names {
            if name.ends_with('/') {
                find_objects(root, &name, after, limit, found)?;
            } else if let Some(metadata) = unless_missing(fs::metadata(root.join(&name)))? {
                found.push(ObjectInfo { key: name.clone(), size: metadata.len() });
            }
            if found.len() >= limit {
                return Ok(());
            }
            visited = name;
        }
        if is_complete {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[tokio::test]
    async fn an_upload_removes_only_old_temporary_files() {
        let root = tempfile::tempdir().unwrap();
        let (store, uploads) = (DirectoryStore::new(root.path()), root.path().join(UPLOADS));
        fs::create_dir(&uploads).unwrap();
        File::create(uploads.join("running")).unwrap();
        File::create(uploads.join("crashed")).unwrap().set_modified(SystemTime::now() - MAX_UPLOAD_AGE * 2).unwrap();
        store.put("a", Vec::new()).await.unwrap();
        let left: Vec<_> = fs::read_dir(&uploads).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["running"]);
        assert_eq!(store.list("", None, 10).await.unwrap().items, [ObjectInfo { key: "a".into(), size: 0 }]);
    }

    #[tokio::test]
    async fn uploads_succeed_while_another_store_removes_their_directories() {
        let root = tempfile::tempdir().unwrap();
        let write_and_delete = async |key: &str| {
            let store = DirectoryStore::new(root.path());
            for _ in 0..20 {
                store.put(key, vec![Bytes::from_static(b"content")]).await.unwrap();
                assert_eq!(store.get(key, 7).await.unwrap(), "content");
                store.delete(&[key.to_owned()]).await.unwrap();
            }
        };
        tokio::join!(write_and_delete("a/b/1"), write_and_delete("a/b/2"));
        assert!(!root.path().join("a").exists());
    }

    #[tokio::test]
    async fn a_listing_continues_after_more_than_a_page_of_empty_directories() {
        let root = tempfile::tempdir().unwrap();
        for number in 0..MAX_PAGE_ITEMS + 5 {
            fs::create_dir(root.path().join(number.to_string())).unwrap();
        }
        fs::write(root.path().join("last"), "x").unwrap();
        let page = DirectoryStore::new(root.path()).list("", None, 1).await.unwrap();
        assert_eq!(page, Page { items: vec![ObjectInfo { key: "last".into(), size: 1 }], has_more: false });
    }
}
