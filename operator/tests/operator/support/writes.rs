// SPDX-License-Identifier: Apache-2.0
//! Counts an operator's writes to the API server and to the fake brokers, and stops the operator at one of them.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;

use futures::future::BoxFuture;
use hyper::{Method, Request};
use kube::Config;
use kube::client::{Body, ClientBuilder};
use odradek_operator::context::Context;
use odradek_operator::metrics::Metrics;
use tokio::sync::Notify;
use tower::{Layer, Service};

use super::{TestEnvironment, WriteHook};

/// When the operator is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// Before the API server receives this write, counted from 1.
    Before(usize),
    /// After the API server has processed it, but before the operator knows.
    After(usize),
}

/// The writes of one operator process.
#[derive(Default)]
pub(crate) struct Writes {
    stop: Option<Stop>,
    pub(crate) count: AtomicUsize,
    pub(crate) has_stopped: AtomicBool,
    pub(crate) stopped: Notify,
    /// Method and path of each write, or the name of a request to the brokers.
    pub(crate) requests: Mutex<Vec<String>>,
}

impl Writes {
    pub(crate) fn new(stop: Option<Stop>) -> Arc<Self> {
        Arc::new(Self { stop, ..Self::default() })
    }

    /// The context of an operator whose writes are counted here. `hook` must be [`Self::hook`], or call it.
    pub(crate) fn context(self: &Arc<Self>, test: &TestEnvironment, config: &Config, hook: WriteHook) -> Context {
        let builder = ClientBuilder::try_from(config.clone()).unwrap();
        let client = builder.with_layer(&WritesLayer(Arc::clone(self))).build();
        let kafka = Arc::new(test.kafka.with_hook(hook));
        Context::new(client, kafka, test.context.settings.clone(), Metrics::default(), "test")
    }

    /// Notes a write. Returns its number, unless the operator is stopped here.
    fn begin(&self, what: String) -> Option<usize> {
        let number = self.count.fetch_add(1, Ordering::SeqCst) + 1;
        self.requests.lock().unwrap().push(what);
        let has_stopped = self.has_stopped.load(Ordering::SeqCst) || self.stop == Some(Stop::Before(number));
        (!has_stopped).then_some(number)
    }

    /// Observes the requests to the brokers.
    pub(crate) fn hook(self: &Arc<Self>) -> WriteHook {
        let writes = Arc::clone(self);
        Arc::new(move |what, is_done| {
            let goes_on = if is_done {
                writes.stop != Some(Stop::After(writes.count.load(Ordering::SeqCst)))
            } else {
                writes.begin(what.to_owned()).is_some()
            };
            if goes_on { Box::pin(std::future::ready(())) } else { writes.stop() }
        })
    }

    fn stop<T>(&self) -> BoxFuture<'static, T>
    where
        T: 'static,
    {
        self.has_stopped.store(true, Ordering::SeqCst);
        self.stopped.notify_one();
        Box::pin(std::future::pending())
    }
}

/// Counts the writes of a client, and stops answering at one of them.
#[derive(Clone)]
struct WritesLayer(Arc<Writes>);

impl<S> Layer<S> for WritesLayer {
    type Service = CountedWrites<S>;

    fn layer(&self, inner: S) -> Self::Service {
        CountedWrites { inner, writes: Arc::clone(&self.0) }
    }
}

struct CountedWrites<S> {
    inner: S,
    writes: Arc<Writes>,
}

impl<S> Service<Request<Body>> for CountedWrites<S>
where
    S: Service<Request<Body>>,
    S::Future: Send + 'static,
    S::Response: Send + 'static,
    S::Error: Send + 'static,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<S::Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut std::task::Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path().to_owned();
        // Events are only for people.
        let is_dry_run = request.uri().query().is_some_and(|query| query.contains("dryRun"));
        if request.method() == Method::GET || is_dry_run || path.ends_with("/events") {
            return Box::pin(self.inner.call(request));
        }
        let writes = Arc::clone(&self.writes);
        let Some(number) = writes.begin(format!("{} {path}", request.method())) else { return writes.stop() };
        let response = self.inner.call(request);
        Box::pin(async move {
            let response = response.await;
            if writes.stop == Some(Stop::After(number)) { writes.stop().await } else { response }
        })
    }
}
