// SPDX-License-Identifier: Apache-2.0
//! The operations of a cloud store, with their retries, their timeout, and the reloading of credentials.
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::ops::Range;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use object_store::{PutMode, PutPayload};
use odradek_objects::StoreErrorKind::{InvalidConfig, Unavailable};
use odradek_objects::{
    ObjectInfo, ObjectStore, Operation, Page, StoreConfig, StoreFailure, StoreFuture, StoreUrl, has_content,
    with_default_timeout,
};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep};
use tracing::info;

use crate::client::{Client, Listed};
use crate::credentials::Credentials;
use crate::failure::may_exist;
use crate::features::MissingFeatures;
use crate::transport::Expected;

/// The longest pauses before the retries. These cover a closed connection or a single overloaded server. Callers handle
/// longer outages themselves, and must learn of them soon.
const BACKOFFS_MS: [u64; 2] = [100, 400];
/// An operation reads the credentials again if they are older than this. That takes a few system calls.
const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
/// An upload reaches the connection in parts of this size, each of which shows that the transfer proceeds.
const UPLOAD_PART_BYTES: usize = 64 << 10;

/// A bucket of S3, Google Cloud Storage or Azure. It has no task or thread of its own: connections, and the reading of
/// credentials, run on the tokio runtime that polls an operation.
#[derive(Clone)]
pub struct CloudStore {
    config: Arc<StoreConfig>,
    current: Arc<Mutex<Option<Current>>>,
    missing: Arc<MissingFeatures>,
}

struct Current {
    client: Arc<Client>,
    credentials: Credentials,
    read_at: Instant,
}

impl CloudStore {
    /// Does no I/O and cannot fail. If a setting or a credential is wrong, each operation returns an error that says so.
    pub fn new(config: StoreConfig) -> Self {
        Self { config: Arc::new(config), current: Arc::default(), missing: Arc::default() }
    }

    async fn client(&self) -> Result<Arc<Client>, StoreFailure> {
        let mut current = Arc::clone(&self.current).lock_owned().await;
        if let Some(fresh) = current.as_ref().filter(|current| current.read_at.elapsed() < RELOAD_INTERVAL) {
            return Ok(Arc::clone(&fresh.client));
        }
        let (config, missing) = (Arc::clone(&self.config), Arc::clone(&self.missing));
        // The thread holds the lock, so a mount that hangs takes only one thread.
        let reloaded = tokio::task::spawn_blocking(move || reload(&config, missing, &mut current)).await;
        reloaded.unwrap_or_else(|_| Err(Unavailable.because("the reading of the credentials was interrupted")))
    }

    fn run<'a, T, Attempt>(
        &'a self,
        operation: Operation,
        key: &'a str,
        attempt: impl Fn(Arc<Client>) -> Attempt + Send + Sync + 'a,
    ) -> StoreFuture<'a, T>
    where
        T: Send + 'a,
        Attempt: Future<Output = Result<T, StoreFailure>> + Send + 'a,
    {
        let attempts = Box::pin(async move {
            let mut backoffs = BACKOFFS_MS.into_iter();
            loop {
                // The library panics on some responses, for example on an unknown key in the result of a deletion.
                let once = AssertUnwindSafe(async { attempt(self.client().await?).await }).catch_unwind();
                let failure = match once.await {
                    Ok(Ok(value)) => return Ok(value),
                    Ok(Err(failure)) => failure,
                    Err(_) => Unavailable.because("the client library cannot handle a setting or a response"),
                };
                match backoffs.next().map(with_jitter) {
                    Some(pause) if failure.kind == Unavailable => sleep(pause).await,
                    _ => return Err(failure),
                }
            }
        });
        Box::pin(async move {
            with_default_timeout(attempts).await.map_err(|failure| failure.during(operation, &self.config.url, key))
        })
    }
}

/// Between half of the time and all of it, so that requests that failed together are not repeated together.
fn with_jitter(longest_ms: u64) -> Duration {
    Duration::from_millis(longest_ms - RandomState::new().hash_one(longest_ms) % (longest_ms / 2))
}

/// Keeps the client with its connections and tokens unless the credentials have changed. Wrong credentials are an error
/// even if the old ones still work, so that the mistake shows before the next restart.
fn reload(
    config: &StoreConfig,
    missing: Arc<MissingFeatures>,
    current: &mut Option<Current>,
) -> Result<Arc<Client>, StoreFailure> {
    let StoreUrl::Bucket(url) = &config.url else {
        return Err(InvalidConfig.because("the URL of a cloud store must begin with s3://, gs:// or az://"));
    };
    let credentials = Credentials::read(config, url.cloud)?;
    if let Some(unchanged) = current.as_mut().filter(|current| current.credentials == credentials) {
        unchanged.read_at = Instant::now();
        return Ok(Arc::clone(&unchanged.client));
    }
    // The kubelet may have replaced the Secret between the reads of two files.
    if Credentials::read(config, url.cloud)? != credentials {
        return Err(Unavailable.because("the credentials changed while they were read"));
    }
    let client = Arc::new(Client::build(config, url, &credentials, missing)?);
    if current.replace(Current { client: Arc::clone(&client), credentials, read_at: Instant::now() }).is_some() {
        info!(store = %config.url, "credentials or CAs of the object store changed; using the new ones");
    }
    Ok(client)
}

fn in_parts(chunks: &[Bytes]) -> PutPayload {
    chunks.iter().flat_map(|chunk| chunk.chunks(UPLOAD_PART_BYTES).map(|part| chunk.slice_ref(part))).collect()
}

impl ObjectStore for CloudStore {
    fn put<'a>(&'a self, key: &'a str, chunks: Vec<Bytes>) -> StoreFuture<'a, ()> {
        let payload = in_parts(&chunks);
        self.run(Operation::Put, key, move |client| {
            let payload = payload.clone();
            async move { client.put(key, payload, PutMode::Overwrite).await }
        })
    }

    fn create<'a>(&'a self, key: &'a str, content: Bytes) -> StoreFuture<'a, bool> {
        self.run(Operation::Put, key, move |client| {
            let (payload, content) = (in_parts(std::slice::from_ref(&content)), content.clone());
            async move {
                match client.put(key, payload, PutMode::Create).await {
                    // An earlier attempt, whose response was lost, may have created the object.
                    Err(failure) if may_exist(&failure) => {
                        let get = || client.get(key, Expected::Object { max_bytes: content.len() });
                        let existing = match get().await {
                            // MinIO closes the connection after its refusal without a notice, and so would in each retry.
                            Err(failure) if failure.kind == Unavailable => get().await,
                            existing => existing,
                        };
                        has_content(existing, &content)
                    }
                    result => result.map(|()| true),
                }
            }
        })
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        let Range { start, end } = range;
        self.run(Operation::Get, key, move |client| async move { client.get(key, Expected::Range(start..end)).await })
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        self.run(
            Operation::Get,
            key,
            move |client| async move { client.get(key, Expected::Object { max_bytes }).await },
        )
    }

    fn list<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<ObjectInfo>> {
        self.run(Operation::List, prefix, move |client| async move {
            client.list(Listed::Objects, prefix, start_after, max_items).await
        })
    }

    fn list_prefixes<'a>(
        &'a self,
        prefix: &'a str,
        start_after: Option<&'a str>,
        max_items: usize,
    ) -> StoreFuture<'a, Page<String>> {
        self.run(Operation::List, prefix, move |client| async move {
            let Page { items, has_more } = client.list(Listed::Prefixes, prefix, start_after, max_items).await?;
            Ok(Page { items: items.into_iter().map(|item| item.key).collect(), has_more })
        })
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        let first = keys.first().map_or("", String::as_str);
        self.run(Operation::Delete, first, move |client| async move { client.delete(keys).await })
    }

    fn copy<'a>(&'a self, source: &'a StoreUrl, from: &'a str, to: &'a str) -> StoreFuture<'a, ()> {
        self.run(Operation::Copy, to, move |client| async move {
            client.copy(source, from, to).await.map_err(|failure| failure.while_copying(source, from))
        })
    }

    fn workarounds(&self) -> Vec<String> {
        self.missing.replacements()
    }
}

impl fmt::Debug for CloudStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("CloudStore").field("config", &self.config).finish_non_exhaustive()
    }
}
