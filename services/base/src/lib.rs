// SPDX-License-Identifier: Apache-2.0
//! What all services share. A service is a client of a cluster that serves HTTP, such as the console or the registry.
//!
//! [`Server`] has the threads, connections, TLS, probes and metrics. The service gives it a router, which it makes from a
//! [`RouteTable`] inside of these layers, from the outside:
//!
//! 1. its own layer that writes the body of each [`Refusal`], and [`count_response`];
//! 2. [`Guard`], against web pages of other origins;
//! 3. the login: [`Accounts::authorize`], or without one [`Sessions::anonymous`], gives the [`Caller`];
//! 4. [`read_body`] or [`BodyStream`], so that only callers with a session can send large bodies.
//!
//! Has no accounts and no permissions of its own: the brokers decide. Must not depend on a command line, on files, on
//! Kubernetes, or on one of the services.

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
pub use public_url::{PublicUrl, is_loopback};
pub use refusal::Refusal;
pub use routes::{Api, Operation, RouteTable};
pub use server::{Server, Service, Settings};
pub use session::{Account, Caller, PooledClient, SessionKey, Sessions, Use};
pub use tls::{ServerCertificate, TLS_BUFFER_BYTES};
pub use trusted_proxies::Network;
