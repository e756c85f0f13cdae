// SPDX-License-Identifier: Apache-2.0
//! The Leases on Kubernetes: the controller Lease `<cluster>-controller`, and the broker Leases
//! `<cluster>-broker-<id>`.
//!
//! How to drive it:
//! 1. [`LeaseStore::connect`] once per process, from the pod's configuration.
//! 2. [`KubernetesLease`] carries out the quorum's effects: [`KubernetesLease::read`], and
//!    [`KubernetesLease::compare_and_set`], or [`KubernetesLease::create`] without a view. The quorum has at most
//!    one read and one write in flight; run each as a task. A write returns `Err` only if it was certainly not
//!    made, and `WriteOutcome::Unknown` if that is uncertain.
//! 3. [`KubernetesLease::watch`] in a task of its own. Pass each [`LeaseWatchEvent::View`] to the quorum, which
//!    orders views by uid, epoch and sequence: a view may be older than the known one.
//! 4. [`BrokerLease::acquire`] before the broker opens its listeners, [`BrokerLease::renew_until_lost`] until it
//!    ends, and [`BrokerLease::release`] at a clean stop. When `renew_until_lost` returns, another process holds
//!    the Lease, and this one must stop.
//!
//! Each call ends within [`LeaseSettings::call_deadline`]. Only a request that the API server refused for
//! throttling (429) is retried, since the API server has not processed it. All calls through one [`LeaseStore`]
//! respect `Retry-After`. A call that cannot wait so long within its deadline fails at once, without a request.
//!
//! Permissions: get, create, update and watch on these Leases by name. Never list, patch or delete.
//!
//! The crate must not decide when to acquire the controller Lease, nor depend on disks, logs or the wire protocol.

mod broker_lease;
mod controller_lease;
mod controller_object;
mod failure;
mod fields;
mod retry_after;
mod settings;
mod store;
mod watch;

pub use broker_lease::{BrokerLease, BrokerLeaseError, BrokerLeaseOutcome};
pub use controller_lease::KubernetesLease;
pub use controller_object::initial_controller_lease;
pub use fields::{
    CLUSTER_ID_ANNOTATION, DIRECTORY_ID_ANNOTATION, POD_UID_ANNOTATION, SEQUENCE_ANNOTATION, VOTERS_ANNOTATION,
};
pub use settings::LeaseSettings;
pub use store::LeaseStore;
pub use watch::{LeaseWatch, LeaseWatchEvent};
