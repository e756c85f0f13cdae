// SPDX-License-Identifier: Apache-2.0
//! The behaviour that every adapter must have.
use std::fmt::Debug;

use bytes::Bytes;
use futures::future::join_all;
use odradek_objects::StoreErrorKind::{InvalidConfig, InvalidRequest, NotFound, TooLarge, TooShort};
use odradek_objects::{
    DirectoryStore, MAX_DELETE_KEYS, MAX_PAGE_ITEMS, MemoryStore, ObjectStore, StoreError, StoreErrorKind, StoreFaults,
    StoreUrl, probe_conditional_writes,
};

/// Checks an empty store, and leaves it empty.
pub(crate) async fn check(store: &dyn ObjectStore, url: &StoreUrl) {
    assert!(keys(store, "", None, MAX_PAGE_ITEMS).await.is_empty());
    reads_return_exactly_what_was_written(store).await;
    listings_are_sorted_and_complete(store).await;
    copies_are_independent_and_deletions_repeatable(store, url).await;
    only_the_first_creation_succeeds(store).await;
    invalid_requests_are_rejected(store, url).await;
    store.delete(&keys(store, "", None, MAX_PAGE_ITEMS).await).await.unwrap();
    assert!(keys(store, "", None, MAX_PAGE_ITEMS).await.is_empty());
}

/// Checks a copy between two empty stores, and leaves the target empty.
pub(crate) async fn check_copy_from(store: &dyn ObjectStore, source: &dyn ObjectStore, source_url: &StoreUrl) {
    store.put("a", chunks("target")).await.unwrap();
    let error = store.copy(source_url, "a", "b").await.unwrap_err();
    assert!(error.to_string().contains(&format!("{source_url}/a")), "{error}");
    source.put("a", chunks("source")).await.unwrap();
    store.copy(source_url, "a", "b").await.unwrap();
    assert_eq!(store.get("b", 10).await.unwrap(), "source");
    assert_eq!(keys(source, "", None, 10).await, ["a"]);
    store.delete(&["a".to_owned(), "b".to_owned()]).await.unwrap();
}

/// Checks that reads, listings and deletions all fail with this kind of error.
pub(crate) async fn check_failure(store: &dyn ObjectStore, expected: StoreErrorKind) -> Vec<StoreError> {
    let mut errors = vec![store.get("a/b", 10).await.unwrap_err(), store.get_range("a/b", 0..1).await.unwrap_err()];
    errors.extend([store.list("a/", None, 1).await.unwrap_err(), store.list_prefixes("", None, 1).await.unwrap_err()]);
    errors.push(store.delete(&["a/b".to_owned()]).await.unwrap_err());
    assert!(errors.iter().all(|error| error.kind == expected), "not all {expected:?}: {errors:#?}");
    errors
}

#[track_caller]
pub(crate) fn assert_fails<T: Debug>(result: Result<T, StoreError>, kind: StoreErrorKind, part: &str) {
    let error = result.unwrap_err();
    assert!(error.kind == kind && error.to_string().contains(part), "not {kind:?} with {part:?}: {error:?}");
}

pub(crate) fn chunks(text: &str) -> Vec<Bytes> {
    vec![Bytes::copy_from_slice(text.as_bytes())]
}

async fn keys(store: &dyn ObjectStore, prefix: &str, start_after: Option<&str>, page_size: usize) -> Vec<String> {
    let mut keys = Vec::new();
    loop {
        let page = store.list(prefix, keys.last().map(String::as_str).or(start_after), page_size).await.unwrap();
        assert!((usize::from(page.has_more)..=page_size).contains(&page.items.len()), "{page:?}");
        keys.extend(page.items.into_iter().map(|object| object.key));
        if !page.has_more {
            return keys;
        }
    }
}

async fn prefixes(store: &dyn ObjectStore, prefix: &str, page_size: usize) -> Vec<String> {
    let mut prefixes = Vec::new();
    loop {
        let page = store.list_prefixes(prefix, prefixes.last().map(String::as_str), page_size).await.unwrap();
        assert!((usize::from(page.has_more)..=page_size).contains(&page.items.len()), "{page:?}");
        prefixes.extend(page.items);
        if !page.has_more {
            return prefixes;
        }
    }
}

async fn reads_return_exactly_what_was_written(store: &dyn ObjectStore) {
    const SIZE: u64 = 1_000_000;
    let content: Bytes = (0..SIZE).map(|position| (position % 251) as u8).collect();
    store.put("read/a", vec![content.slice(..7), Bytes::new(), content.slice(7..)]).await.unwrap();
    assert_eq!(store.get("read/a", content.len()).await.unwrap(), content);
    assert_fails(store.get("read/a", content.len() - 1).await, TooLarge, "read/a");
    assert_eq!(store.list("read/", None, 1).await.unwrap().items[0].size, SIZE);
    for range in [0..1, 5..300_000, SIZE - 1..SIZE, 0..SIZE] {
        let expected = content.slice(range.start as usize..range.end as usize);
        assert_eq!(store.get_range("read/a", range).await.unwrap(), expected);
    }
    for start in [SIZE - 1, SIZE, SIZE * 2] {
        assert_fails(store.get_range("read/a", start..start + 2).await, TooShort, "read/a");
    }
    store.put("read/a", Vec::new()).await.unwrap();
    assert_eq!(store.get("read/a", 0).await.unwrap(), "");
    assert_fails(store.get_range("read/a", 0..1).await, TooShort, "read/a");
    for missing in ["read/b", "other/a"] {
        assert_fails(store.get(missing, 1).await, NotFound, missing);
        assert_fails(store.get_range(missing, 0..1).await, NotFound, missing);
    }
}

async fn listings_are_sorted_and_complete(store: &dyn ObjectStore) {
    let all = ["list/1/a", "list/1/b/c", "list/10/a", "list/2", "list/3/a", "list/A_=.-/a"];
    for key in all.into_iter().rev().chain(["listed/a"]) {
        store.put(key, chunks(key)).await.unwrap();
    }
    for page_size in [1, 2, MAX_PAGE_ITEMS] {
        assert_eq!(keys(store, "list/", None, page_size).await, all);
        assert_eq!(keys(store, "list/1/", None, page_size).await, all[..2]);
        for (after, skipped) in [("a", 0), ("list/1/a", 1), ("list/11", 3), ("z", 6)] {
            assert_eq!(keys(store, "list/", Some(after), page_size).await, all[skipped..], "after {after}");
        }
        assert_eq!(prefixes(store, "list/", page_size).await, ["list/1/", "list/10/", "list/3/", "list/A_=.-/"]);
        assert_eq!(prefixes(store, "", page_size).await, ["list/", "listed/", "read/"]);
    }
    assert!(keys(store, "missing/", None, 1).await.is_empty());
    assert!(prefixes(store, "missing/", 1).await.is_empty());
}

async fn copies_are_independent_and_deletions_repeatable(store: &dyn ObjectStore, url: &StoreUrl) {
    store.put("copy/a", chunks("new")).await.unwrap();
    store.put("copy/b", chunks("old")).await.unwrap();
    for target in ["copy/b", "copy/c/d"] {
        store.copy(url, "copy/a", target).await.unwrap();
    }
    for _ in 0..2 {
        store.delete(&["copy/missing".to_owned(), "copy/a".to_owned()]).await.unwrap();
    }
    store.delete(&[]).await.unwrap();
    assert_fails(store.copy(url, "copy/a", "copy/b").await, NotFound, "copy/a");
    assert_eq!(keys(store, "copy/", None, 10).await, ["copy/b", "copy/c/d"]);
    for target in ["copy/b", "copy/c/d"] {
        assert_eq!(store.get(target, 3).await.unwrap(), "new");
    }
}

async fn only_the_first_creation_succeeds(store: &dyn ObjectStore) {
    for (content, expected) in [("one", true), ("two", false), ("on", false), ("one more", false), ("one", true)] {
        assert_eq!(store.create("create/a", content.into()).await.unwrap(), expected, "{content}");
        assert_eq!(store.get("create/a", 10).await.unwrap(), "one");
    }
    store.delete(&["create/a".to_owned()]).await.unwrap();
    let contents = ["0", "1", "2", "3"];
    let results = join_all(contents.map(|content| store.create("create/a", content.into()))).await;
    let winners: Vec<_> = contents.into_iter().zip(results).filter(|(_, result)| result.clone().unwrap()).collect();
    assert_eq!(winners.len(), 1, "{winners:?}");
    assert_eq!(store.get("create/a", 1).await.unwrap(), winners[0].0);
    probe_conditional_writes(store, "create/probe").await.unwrap();
    assert_eq!(keys(store, "create/", None, 10).await, ["create/a"]);
}

async fn invalid_requests_are_rejected(store: &dyn ObjectStore, url: &StoreUrl) {
    for key in
        ["", "/a", "a/", "a//b", "../a", "a/../b", ".uploads/a", "a?b", "a%2Fb", "a\nb", "a".repeat(256).as_str()]
    {
        assert_fails(store.put(key, chunks("a")).await, InvalidRequest, "key");
        assert_fails(store.create(key, "a".into()).await, InvalidRequest, "key");
        assert_fails(store.get(key, 1).await, InvalidRequest, "key");
        assert_fails(store.copy(url, "read/a", key).await, InvalidRequest, "key");
        assert_fails(store.delete(&[key.to_owned()]).await, InvalidRequest, "key");
        assert_fails(store.list(&format!("{key}/"), None, 1).await, InvalidRequest, "key");
    }
    assert_fails(store.list_prefixes("list", None, 1).await, InvalidRequest, "prefix");
    for (start, end) in [(1, 1), (2, 1), (0, u64::MAX)] {
        assert_fails(store.get_range("read/a", start..end).await, InvalidRequest, "range");
    }
    assert_fails(store.delete(&vec!["a".to_owned(); MAX_DELETE_KEYS + 1]).await, InvalidRequest, "at most");
}

#[tokio::test]
async fn the_memory_store_keeps_the_contract() {
    let (store, url) = (MemoryStore::new(1), StoreUrl::Directory("/ignored".into()));
    check(&store, &url).await;
    store.set_faults(StoreFaults { has_short_pages: true, ..StoreFaults::default() });
    check(&store, &url).await;
}

#[tokio::test]
async fn a_directory_keeps_the_contract() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("objects");
    let (store, url) = (DirectoryStore::new(&root), StoreUrl::Directory(root.clone()));
    assert_fails(store.put("a", chunks("a")).await, InvalidConfig, "does not exist");
    check_failure(&store, InvalidConfig).await;
    std::fs::create_dir(root).unwrap();
    check(&store, &url).await;

    let other = parent.path().join("other");
    let (source, source_url) = (DirectoryStore::new(&other), StoreUrl::Directory(other.clone()));
    assert_fails(store.copy(&source_url, "a", "b").await, InvalidConfig, "other does not exist");
    std::fs::create_dir(other).unwrap();
    check_copy_from(&store, &source, &source_url).await;
}
