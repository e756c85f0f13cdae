// SPDX-License-Identifier: Apache-2.0
//! Tries each operation that the brokers need from an object store, with a few objects below a prefix of its own.
use std::pin::pin;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use odradek_objects::{ObjectInfo, ObjectStore, StoreError, StoreErrorKind, StoreUrl};
use serde::Serialize;
use tokio::time::Instant;

/// The names of the small objects, in ascending order. Each contains its own name.
const SMALL_OBJECTS: [&str; 5] = ["a/1", "a/2", "b/1/1", "c/1", "c/2"];
const REPLACED_OBJECT: &str = "replaced";
const COPIED_OBJECT: &str = "copied";
const LARGE_OBJECT: &str = "large";
const MISSING_OBJECT: &str = "missing";
/// The default of `remote.log.object.bytes`, and some room for a footer.
const LARGE_OBJECT_BYTES: usize = (16 << 20) + (64 << 10);
/// Small enough that each listing needs several pages.
const PAGE_ITEMS: usize = 2;
/// Ends a listing that repeats itself. A correct one has at most one page for each small object, and an empty one.
const MAX_PAGES: usize = SMALL_OBJECTS.len() + 1;

/// The result of one check.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Finding {
    pub(super) name: &'static str,
    pub(super) outcome: Outcome,
    pub(super) duration_ms: Option<u64>,
    pub(super) error: Option<String>,
    /// What to change if the check has failed.
    pub(super) advice: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Outcome {
    Passed,
    Failed,
    Skipped,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Check {
    Write,
    Read,
    ReadMissing,
    List,
    ListPrefixes,
    Replace,
    Copy,
    WriteLarge,
    Delete,
}

impl Check {
    /// The listings come before the checks that add further objects.
    const BEFORE_DELETION: [Self; 8] = [
        Self::Write,
        Self::Read,
        Self::ReadMissing,
        Self::List,
        Self::ListPrefixes,
        Self::Replace,
        Self::Copy,
        Self::WriteLarge,
    ];

    /// The name of the check, the permissions that it needs in S3, and what else to change if it fails.
    fn description(self) -> (&'static str, &'static str, &'static str) {
        let listing = "The store has to support ListObjectsV2, and list each new object at once, in ascending order.";
        match self {
            Self::Write => (
                "write",
                "s3:PutObject, and kms:GenerateDataKey for a KMS key",
                "Check that the bucket exists, and check --endpoint, --region, --addressing-style and --ca-file.",
            ),
            Self::Read => (
                "read",
                "s3:GetObject, and kms:Decrypt for a KMS key",
                "The store and any proxy have to return new objects at once and unchanged, and obey the header Range.",
            ),
            Self::ReadMissing => (
                "read-missing",
                "s3:GetObject, and s3:ListBucket, without which S3 does not reveal that an object is missing",
                "The store has to report a missing object with its own error code. Do not let a proxy replace errors.",
            ),
            Self::List => ("list", "s3:ListBucket", listing),
            Self::ListPrefixes => ("list-prefixes", "s3:ListBucket", listing),
            Self::Replace => (
                "replace",
                "s3:PutObject and s3:GetObject",
                "Brokers write some keys repeatedly. Remove any cache before the store, and any rule against overwriting.",
            ),
            Self::Copy => (
                "copy",
                "s3:GetObject and s3:PutObject",
                "The store has to copy objects by itself, which the restore of a backup needs.",
            ),
            Self::WriteLarge => (
                "write-large",
                "s3:PutObject and s3:GetObject",
                "Let the store and any proxy accept large requests. If the link is slow, lower remote.log.object.bytes.",
            ),
            Self::Delete => (
                "delete",
                "s3:DeleteObject and s3:ListBucket",
                "Deleted objects have to disappear from listings at once. Remove any rule that retains objects.",
            ),
        }
    }

    fn skipped(self) -> Finding {
        Finding { name: self.description().0, outcome: Outcome::Skipped, duration_ms: None, error: None, advice: None }
    }
}

/// Runs the checks below `prefix`, which must be unused. A failed write, or the end of `interrupted`, skips all further
/// checks except for the deletion. Each request has the store's own deadline.
pub(super) async fn check_all(
    store: &dyn ObjectStore,
    url: &StoreUrl,
    prefix: &str,
    interrupted: impl Future<Output = ()>,
) -> Vec<Finding> {
    let checker = Checker { store, url, prefix };
    let mut interrupted = pin!(interrupted);
    let mut findings = Vec::new();
    for check in Check::BEFORE_DELETION {
        let finding = tokio::select! {
            biased;
            () = &mut interrupted => break,
            finding = checker.run(check) => finding,
        };
        let is_hopeless = check == Check::Write && finding.outcome == Outcome::Failed;
        findings.push(finding);
        if is_hopeless {
            break;
        }
    }
    let completed = findings.len();
    findings.extend(Check::BEFORE_DELETION.into_iter().skip(completed).map(Check::skipped));
    // Even a write that has failed may have taken effect.
    let mut deletion = checker.run(Check::Delete).await;
    deletion.advice =
        deletion.advice.map(|advice| format!("{advice} Delete any objects left in {url}/{prefix} yourself."));
    findings.push(deletion);
    findings
}

struct Checker<'a> {
    store: &'a dyn ObjectStore,
    url: &'a StoreUrl,
    prefix: &'a str,
}

impl Checker<'_> {
    async fn run(&self, check: Check) -> Finding {
        let started = Instant::now();
        let result = match check {
            Check::Write => self.write().await,
            Check::Read => self.read().await,
            Check::ReadMissing => {
                expect_error(self.store.get_range(&self.key(MISSING_OBJECT), 0..1).await, StoreErrorKind::NotFound)
            }
            Check::List => self.list().await,
            Check::ListPrefixes => self.list_prefixes().await,
            Check::Replace => self.replace().await,
            Check::Copy => self.copy().await,
            Check::WriteLarge => self.write_large().await,
            Check::Delete => self.delete().await,
        };
        let (name, permissions, other_advice) = check.description();
        let error = result.err();
        let advice = error.as_ref().map(|error| match error.downcast_ref::<StoreError>() {
            Some(cause) if cause.kind == StoreErrorKind::Denied => {
                format!("Use valid credentials that allow this operation. In S3, it needs {permissions}.")
            }
            _ => other_advice.to_owned(),
        });
        Finding {
            name,
            outcome: if error.is_some() { Outcome::Failed } else { Outcome::Passed },
            duration_ms: Some(started.elapsed().as_millis() as u64),
            error: error.as_ref().map(ToString::to_string),
            advice,
        }
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    async fn put(&self, name: &str, content: &'static str) -> Result<()> {
        Ok(self.store.put(&self.key(name), vec![Bytes::from_static(content.as_bytes())]).await?)
    }

    async fn expect_content(&self, name: &str, expected: &str) -> Result<()> {
        let content = self.store.get(&self.key(name), expected.len()).await?;
        ensure!(content == expected.as_bytes(), "the object {name} does not contain what was last written to it");
        Ok(())
    }

    async fn write(&self) -> Result<()> {
        for name in SMALL_OBJECTS.into_iter().rev() {
            self.put(name, name).await?;
        }
        Ok(())
    }

    async fn read(&self) -> Result<()> {
        let name = SMALL_OBJECTS[0];
        let (key, size) = (self.key(name), name.len() as u64);
        self.expect_content(name, name).await?;
        let part = self.store.get_range(&key, 1..2).await?;
        ensure!(part.first() == name.as_bytes().get(1), "the store returns other bytes than the requested range");
        // The brokers recognise a truncated object by these two responses.
        expect_error(self.store.get_range(&key, size - 1..size + 2).await, StoreErrorKind::TooShort)?;
        expect_error(self.store.get_range(&key, size..size + 2).await, StoreErrorKind::TooShort)
    }

    async fn list(&self) -> Result<()> {
        let expected = SMALL_OBJECTS.map(|name| ObjectInfo { key: self.key(name), size: name.len() as u64 });
        // The brokers also start listings after keys that do not exist.
        for (start, skipped) in [(None, 0), (Some(self.key("a/3")), 2)] {
            let mut listed: Vec<ObjectInfo> = Vec::new();
            for _ in 0..MAX_PAGES {
                let after = listed.last().map(|object| object.key.clone()).or_else(|| start.clone());
                let page = self.store.list(self.prefix, after.as_deref(), PAGE_ITEMS).await?;
                listed.extend(page.items);
                if !page.has_more {
                    break;
                }
            }
            let wanted = &expected[skipped..];
            ensure!(listed == wanted, "the store lists {} instead of {}", describe(&listed), describe(wanted));
        }
        Ok(())
    }

    async fn list_prefixes(&self) -> Result<()> {
        let expected = ["a/", "b/", "c/"].map(|name| self.key(name));
        let mut listed: Vec<String> = Vec::new();
        for _ in 0..MAX_PAGES {
            let after = listed.last().cloned();
            let page = self.store.list_prefixes(self.prefix, after.as_deref(), PAGE_ITEMS).await?;
            listed.extend(page.items);
            if !page.has_more {
                break;
            }
        }
        ensure!(listed == expected, "the store lists the prefixes {listed:?} instead of {expected:?}");
        Ok(())
    }

    async fn replace(&self) -> Result<()> {
        for content in ["old", "new"] {
            self.put(REPLACED_OBJECT, content).await?;
            self.expect_content(REPLACED_OBJECT, content).await?;
        }
        Ok(())
    }

    async fn copy(&self) -> Result<()> {
        let name = SMALL_OBJECTS[0];
        self.store.copy(self.url, &self.key(name), &self.key(COPIED_OBJECT)).await?;
        self.expect_content(COPIED_OBJECT, name).await
    }

    async fn write_large(&self) -> Result<()> {
        // The period is a prime, so bytes from a wrong position are unlikely to be equal.
        let period: Vec<u8> = (0..251).collect();
        let content = Bytes::from(period.repeat(LARGE_OBJECT_BYTES.div_ceil(period.len())));
        let (key, start) = (self.key(LARGE_OBJECT), content.len() - (64 << 10));
        self.store.put(&key, vec![content.clone()]).await?;
        let end = self.store.get_range(&key, start as u64..content.len() as u64).await?;
        ensure!(end == content.slice(start..), "the end of the large object differs from what was written");
        Ok(())
    }

    /// Includes a missing object, since the brokers repeat deletions.
    async fn delete(&self) -> Result<()> {
        let names = SMALL_OBJECTS.into_iter().chain([REPLACED_OBJECT, COPIED_OBJECT, LARGE_OBJECT, MISSING_OBJECT]);
        let keys: Vec<String> = names.map(|name| self.key(name)).collect();
        self.store.delete(&keys).await?;
        let left = self.store.list(self.prefix, None, keys.len()).await?.items;
        ensure!(left.is_empty(), "after the deletion, the store still lists {}", describe(&left));
        Ok(())
    }
}

fn expect_error(result: Result<Bytes, StoreError>, kind: StoreErrorKind) -> Result<()> {
    match result {
        Err(error) if error.kind == kind => Ok(()),
        Err(error) => Err(error.into()),
        Ok(_) => bail!("the store returns bytes that were never written"),
    }
}

fn describe(objects: &[ObjectInfo]) -> String {
    let texts: Vec<String> = objects.iter().map(|object| format!("{} ({} bytes)", object.key, object.size)).collect();
    format!("[{}]", texts.join(", "))
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use odradek_objects::{MemoryStore, Operation, StoreFaults};

    use super::*;

    async fn check(store: &MemoryStore, interrupted: impl Future<Output = ()>) -> Vec<Finding> {
        check_all(store, &"s3://records".parse().unwrap(), "check/", interrupted).await
    }

    fn names(findings: &[Finding], outcome: Outcome) -> Vec<&'static str> {
        findings.iter().filter(|finding| finding.outcome == outcome).map(|finding| finding.name).collect()
    }

    #[tokio::test]
    async fn a_correct_store_passes_and_keeps_only_its_other_objects() {
        let store = MemoryStore::new(1);
        store.set_faults(StoreFaults { has_short_pages: true, ..StoreFaults::default() });
        store.insert("other", Bytes::new());
        let findings = check(&store, pending()).await;
        assert_eq!(names(&findings, Outcome::Passed).len(), 9, "{findings:#?}");
        assert_eq!(store.objects().into_keys().collect::<Vec<_>>(), ["other"]);
    }

    #[tokio::test]
    async fn a_denied_write_names_its_permission_and_skips_the_reads() {
        let store = MemoryStore::new(1);
        store.set_outage(Some(StoreErrorKind::Denied));
        let findings = check(&store, pending()).await;
        assert_eq!(names(&findings, Outcome::Failed), ["write", "delete"]);
        assert!(findings[0].advice.as_ref().unwrap().contains("s3:PutObject"), "{findings:#?}");
        assert_eq!(store.requests(Operation::Get), 0);
    }

    #[tokio::test]
    async fn an_entry_that_was_not_written_fails_the_listings() {
        let store = MemoryStore::new(1);
        store.insert("check/b", Bytes::new());
        let findings = check(&store, pending()).await;
        assert_eq!(names(&findings, Outcome::Failed), ["list", "delete"]);
        assert!(findings[8].advice.as_ref().unwrap().contains("s3://records/check/"), "{findings:#?}");
    }

    #[tokio::test]
    async fn an_interrupted_check_still_deletes_its_objects() {
        let store = MemoryStore::new(1);
        store.insert("check/a/1", Bytes::new());
        let findings = check(&store, std::future::ready(())).await;
        assert_eq!(names(&findings, Outcome::Skipped).len(), 8);
        assert!(store.objects().is_empty());
    }
}
