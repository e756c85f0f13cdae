// SPDX-License-Identifier: Apache-2.0
//! The table of routes. Each module adds its pages and operations; the router and the OpenAPI document are both made
//! from it, so the document lists exactly what is served.
use axum::extract::{Request, State};
use axum::handler::Handler;
use axum::http::Method;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{MethodRouter, get, post};
use axum::{Extension, Router};
use futures::future::BoxFuture;
pub(crate) use odradek_service::Operation;
use odradek_service::{Api, RouteTable};
use schemars::SchemaGenerator;
use tracing::Instrument as _;

use crate::problem::{Problem, ProblemDocument};
use crate::state::Console;

/// What all paths of the API begin with.
pub(crate) const API: &str = "/api/v1";

/// Adds a value to all requests.
type Share = Box<dyn FnOnce(Router<Console>) -> Router<Console> + Send>;

/// The routes so far. [`RouteTable`] has the form of paths.
pub(crate) struct Routes {
    console: Console,
    table: RouteTable<Console>,
    shared: Vec<Share>,
    tasks: Vec<BoxFuture<'static, ()>>,
}

impl Routes {
    pub(crate) fn new(console: Console) -> Self {
        let table = RouteTable::new(Api {
            title: "Odradek console",
            prefix: API,
            media_type: "application/json",
            error_media_type: "application/problem+json",
            error: SchemaGenerator::subschema_for::<ProblemDocument>,
        })
        .below(console.place().path().to_string());
        Self { console, table, shared: Vec::new(), tasks: Vec::new() }
    }

    /// A page, by GET. It must change nothing.
    pub(crate) fn page<T: 'static>(&mut self, path: &str, handler: impl Handler<T, Console>) {
        self.table.route(path, get(handler));
    }

    /// A POST that changes the cluster. It is refused unless the console allows changes.
    pub(crate) fn change<T: 'static>(&mut self, path: &str, handler: impl Handler<T, Console>) {
        self.add_guarded(path, post(handler));
    }

    /// The form of a change by GET, and the change by POST. Both are refused unless the console allows changes.
    pub(crate) fn form<T: 'static, U: 'static>(
        &mut self,
        path: &str,
        show: impl Handler<T, Console>,
        submit: impl Handler<U, Console>,
    ) {
        self.add_guarded(path, get(show).post(submit));
    }

    /// An operation of the API that changes nothing.
    pub(crate) fn api<T: 'static>(&mut self, operation: Operation, handler: impl Handler<T, Console>) {
        self.table.operation(operation, handler);
    }

    /// A POST of the API that changes the cluster. It is refused unless the console allows changes.
    pub(crate) fn api_change<T: 'static>(&mut self, operation: Operation, handler: impl Handler<T, Console>) {
        let path =
            self.table.describe(operation.description("Needs a console that was started with `--allow-changes`."));
        self.change(&path, handler);
    }

    /// Gives a value to the handlers of all modules, as `Extension<T>`.
    pub(crate) fn share<T: Clone + Send + Sync + 'static>(&mut self, value: T) {
        self.shared.push(Box::new(|router| router.layer(Extension(value))));
    }

    /// Runs a task on the console's threads until the console stops.
    pub(crate) fn spawn(&mut self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.push(Box::pin(task.in_current_span()));
    }

    /// The router, and the tasks to run beside it.
    pub(crate) fn finish(self) -> (Router<Console>, Vec<BoxFuture<'static, ()>>) {
        (self.shared.into_iter().fold(self.table.finish(), |router, share| share(router)), self.tasks)
    }

    fn add_guarded(&mut self, path: &str, methods: MethodRouter<Console>) {
        self.table.route(path, methods.route_layer(from_fn_with_state(self.console.clone(), require_changes)));
    }
}

async fn require_changes(State(console): State<Console>, request: Request, next: Next) -> Result<Response, Problem> {
    console.require_changes()?;
    Ok(next.run(request).await)
}

/// Redirects `/topics/orders/` to `/topics/orders`.
pub(crate) async fn remove_trailing_slash(request: Request, next: Next) -> Response {
    // Browsers take `//host` and `/\host` for another site.
    let is_local = |path: &&str| path.as_bytes().get(1).is_some_and(u8::is_ascii_alphabetic);
    if request.method() == Method::GET
        && let Some(path) = request.uri().path().strip_suffix('/').filter(is_local)
    {
        let query = request.uri().query().map_or_default(|query| format!("?{query}"));
        return Redirect::to(&format!("{path}{query}")).into_response();
    }
    next.run(request).await
}
