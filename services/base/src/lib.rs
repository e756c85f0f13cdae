// SPDX-License-Identifier: Apache-2.0
//! The HTTP server, login and limits that all services share. A service is a client of a cluster that serves HTTP, such
//! as the console or the schema registry.
//!
//! Start reading at [`Server`], which owns the threads, connections, TLS, probes and metrics. A service builds a router
//! from a [`RouteTable`] and passes it to the server, wrapped in these layers (outermost first):
//!
//! 1. the service's own layer that writes the response body for each [`Refusal`], and [`count_response`];
//! 2. [`Guard`], which rejects requests from web pages of other origins;
//! 3. the login, which identifies the [`Caller`]: [`Accounts::authorize`], or [`Sessions::anonymous`] if the service
//!    runs without a login;
//! 4. [`read_body`] or [`BodyStream`], which come last so that only callers with a session can send large bodies.
//!
//! This crate does network I/O. It defines no accounts or permissions of its own, because the brokers authenticate and
//! authorise each caller. It must not depend on a command line, on files, on Kubernetes, or on any of the services.

mod bodies;
mod cached;
mod endpoints;
mod guard;
mod limits;
mod login;
mod metrics;
mod peer_client;
mod public_url;
mod refusal;
mod routes;
mod server;
mod session;
mod tls;
mod trusted_proxies;

pub use bodies::{BodyLimit, BodyStream, LARGE_RESPONSE, MAX_HEAD, count_response, read_body};
pub use cached::Cached;
pub use endpoints::{Endpoints, StartError};
pub use guard::Guard;
pub use limits::{Limit, LimitKey, Peer, Permit, Size};
pub use login::{Accepted, Accounts, MAX_PASSWORD_BYTES, UNKNOWN_SUBJECT};
pub use peer_client::{PeerClient, PeerTls};
pub use public_url::{PublicUrl, is_loopback, secure_url};
pub use refusal::Refusal;
pub use routes::{Api, Operation, RouteTable};
pub use server::{Loss, LossHandler, Server, Service, Settings};
pub use session::{Account, Caller, PooledClient, RECHECK_INTERVAL, SessionKey, Sessions, Use};
pub use tls::{ServerCertificate, TLS_BUFFER_BYTES};
pub use trusted_proxies::Network;
