// SPDX-License-Identifier: Apache-2.0
//! The table of routes. The router, the OpenAPI document and the labels of metrics are all made from it, so the document
//! lists exactly what is served.
mod openapi;

use std::mem::take;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::handler::Handler;
use axum::http::header::CONTENT_TYPE;
use axum::response::Response;
use axum::routing::{MethodFilter, MethodRouter, get, on};
use bytes::Bytes;
use tower::util::MapResponseLayer;

use crate::metrics::RouteName;
use openapi::Document;
pub use openapi::{Api, Operation};

/// The routes of handlers with the state `S`. Paths have parameters in braces: `/topics/{name}`. Parameters at the same
/// position need the same name in all paths.
pub struct RouteTable<S> {
    router: Router<S>,
    api: Api,
    base_path: String,
    operations: Vec<Operation>,
}

impl<S: Clone + Send + Sync + 'static> RouteTable<S> {
    /// A table without routes.
    pub fn new(api: Api) -> Self {
        Self { router: Router::new(), api, base_path: String::new(), operations: Vec::new() }
    }

    /// Tells the document that the router is nested below a path such as `/kafka`. The routes do not change.
    #[must_use]
    pub fn below(self, base_path: String) -> Self {
        Self { base_path, ..self }
    }

    /// Serves an operation of the API, and adds it to the document.
    pub fn operation<T: 'static>(&mut self, operation: Operation, handler: impl Handler<T, S>) {
        let method = MethodFilter::try_from(operation.method.clone()).expect("operations have standard methods");
        let path = self.describe(operation);
        self.route(&path, on(method, handler));
    }

    /// Only adds an operation to the document, for one with layers of its own. Returns the path for [`Self::route`].
    #[must_use]
    pub fn describe(&mut self, operation: Operation) -> String {
        let path = format!("{}{}", self.api.prefix, operation.path);
        self.operations.push(operation);
        path
    }

    /// Serves a path without describing it, such as a page. The prefix of the API is not added.
    pub fn route(&mut self, path: &str, methods: MethodRouter<S>) {
        self.router = take(&mut self.router).route(path, named(path, methods));
    }

    /// The router, which also serves the document as `PREFIX/openapi.json`. The first request for the document builds it:
    /// most processes never get one.
    pub fn finish(self) -> Router<S> {
        let path = format!("{}/openapi.json", self.api.prefix);
        let document = Arc::new(LazyLock::new(move || {
            let mut document = Document::new(self.api);
            for operation in self.operations {
                document.add(operation);
            }
            Bytes::from(document.finish(&self.base_path).to_string())
        }));
        let serve = move || std::future::ready(([(CONTENT_TYPE, "application/json")], Bytes::clone(&document)));
        self.router.route(&path, named(&path, get(serve)))
    }
}

fn named<S: Clone + Send + Sync + 'static>(path: &str, methods: MethodRouter<S>) -> MethodRouter<S> {
    let name = RouteName(path.into());
    methods.layer(MapResponseLayer::new(move |mut response: Response| {
        response.extensions_mut().insert(name);
        response
    }))
}
