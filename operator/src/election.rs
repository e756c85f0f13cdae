// SPDX-License-Identifier: Apache-2.0
//! Leader election between operator processes, with a Lease.
//!
//! The Lease prevents conflicting work. Data does not depend on it, since all writes of the operator are
//! idempotent. As in client-go, a Lease expires if this process has not observed a change for the Lease's duration
//! by its own clock, so clocks of different nodes are never compared.

use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::{Api, PostParams};
use tracing::{info, warn};

use crate::calls::{CallError, with_timeout};

/// Other candidates may acquire the Lease if it has not changed for this time.
pub const LEASE_DURATION: Duration = Duration::from_secs(15);
/// The leader stops if it could not renew the Lease for this time, which is shorter than the duration of the Lease.
pub const RENEW_DEADLINE: Duration = Duration::from_secs(10);
/// Interval between attempts to acquire or renew the Lease.
pub const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// What to do with the Lease.
#[derive(Clone, Debug, PartialEq)]
pub enum LeaseAction {
    /// Write this spec, to acquire or renew the Lease.
    Write(Box<LeaseSpec>),
    /// Another process holds it.
    Wait,
}

/// The last change of the Lease that this process has observed.
#[derive(Clone, Debug)]
pub struct LastChange {
    resource_version: Option<String>,
    at: Instant,
}

/// Decides whether to acquire, renew or wait.
pub fn decide(lease: &Lease, identity: &str, last_change: &LastChange, now: Instant, wall: Timestamp) -> LeaseAction {
    let spec = lease.spec.clone().unwrap_or_default();
    let holder = spec.holder_identity.as_deref().unwrap_or_default();
    let is_holder = holder == identity;
    let is_free = holder.is_empty() || now.duration_since(last_change.at) >= LEASE_DURATION;
    if !is_holder && !is_free {
        return LeaseAction::Wait;
    }
    let transitions = spec.lease_transitions.unwrap_or(0);
    LeaseAction::Write(Box::new(LeaseSpec {
        holder_identity: Some(identity.into()),
        lease_duration_seconds: Some(LEASE_DURATION.as_secs() as i32),
        acquire_time: if is_holder { spec.acquire_time } else { Some(MicroTime(wall)) },
        renew_time: Some(MicroTime(wall)),
        lease_transitions: Some(if is_holder { transitions } else { transitions.saturating_add(1) }),
        ..LeaseSpec::default()
    }))
}

/// The result of an attempt to acquire or renew the Lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LeaseAttempt {
    /// This process holds it.
    Held,
    /// Another process holds it.
    HeldByOther,
    /// The Lease has changed since it was read.
    Conflict,
}

/// A candidate of the election.
pub struct Election {
    leases: Api<Lease>,
    /// Name of the Lease.
    name: String,
    identity: String,
    last_change: Option<LastChange>,
    /// When the last successful write was sent. Other processes observe it later, so this is a safe start of the
    /// duration.
    renewed: Option<Instant>,
}

impl Election {
    /// Creates a candidate for a Lease.
    pub fn new(client: Client, namespace: &str, name: &str, identity: &str) -> Self {
        Self {
            leases: Api::namespaced(client, namespace),
            name: name.into(),
            identity: identity.into(),
            last_change: None,
            renewed: None,
        }
    }

    /// Waits until this process holds the Lease.
    pub async fn acquire(&mut self) {
        info!(lease = self.name, identity = self.identity, "waiting to become leader");
        loop {
            match self.try_acquire_or_renew().await {
                Ok(LeaseAttempt::Held) => {
                    info!(lease = self.name, "became leader");
                    return;
                }
                Ok(LeaseAttempt::HeldByOther | LeaseAttempt::Conflict) => {}
                Err(error) => warn!(%error, "cannot acquire the leader Lease; retrying"),
            }
            tokio::time::sleep(RETRY_PERIOD).await;
        }
    }

    /// Renews the Lease until it is lost, and returns the reason. Also returns in time if the API server does not
    /// respond, since another process may acquire the Lease by then.
    pub async fn renew_until_lost(&mut self) -> String {
        let begun = Instant::now();
        loop {
            tokio::time::sleep(RETRY_PERIOD).await;
            let left = RENEW_DEADLINE.saturating_sub(self.renewed.unwrap_or(begun).elapsed());
            match tokio::time::timeout(left, self.try_acquire_or_renew()).await {
                Ok(Ok(LeaseAttempt::HeldByOther)) => {
                    return "lost leadership: another process acquired the Lease".into();
                }
                // After a conflict the next read shows the holder.
                Ok(Ok(LeaseAttempt::Held | LeaseAttempt::Conflict)) | Err(_) => {}
                Ok(Err(error)) => warn!(%error, "cannot renew the leader Lease; retrying"),
            }
            if self.renewed.unwrap_or(begun).elapsed() >= RENEW_DEADLINE {
                return format!("lost leadership: cannot renew the Lease for {} s", RENEW_DEADLINE.as_secs());
            }
        }
    }

    /// Releases the Lease, so that another process can acquire it without delay.
    pub async fn release(&mut self) {
        let released = async {
            let mut lease = with_timeout("get Lease", self.leases.get(&self.name)).await?;
            let Some(spec) = lease.spec.as_mut() else { return Ok(()) };
            if spec.holder_identity.as_deref() != Some(&self.identity) {
                return Ok(());
            }
            spec.holder_identity = Some(String::new());
            with_timeout("release Lease", self.leases.replace(&self.name, &PostParams::default(), &lease)).await?;
            Ok::<_, CallError>(())
        };
        if let Err(error) = released.await {
            warn!(%error, "cannot release the leader Lease; it will expire");
        }
    }

    async fn try_acquire_or_renew(&mut self) -> Result<LeaseAttempt, CallError> {
        let sent = Instant::now();
        let attempt = self.read_and_write().await?;
        if attempt == LeaseAttempt::Held {
            self.renewed = Some(sent);
        }
        Ok(attempt)
    }

    async fn read_and_write(&mut self) -> Result<LeaseAttempt, CallError> {
        let Some(mut lease) = with_timeout("get Lease", self.leases.get_opt(&self.name)).await? else {
            return self.create().await;
        };
        let now = Instant::now();
        let version = lease.metadata.resource_version.clone();
        let last_change = match self.last_change.take() {
            Some(last_change) if last_change.resource_version == version => last_change,
            _ => LastChange { resource_version: version, at: now },
        };
        let action = decide(&lease, &self.identity, &last_change, now, Timestamp::now());
        self.last_change = Some(last_change);
        let LeaseAction::Write(spec) = action else { return Ok(LeaseAttempt::HeldByOther) };
        lease.spec = Some(*spec);
        // The resource version makes the replace a compare-and-set.
        match with_timeout("write Lease", self.leases.replace(&self.name, &PostParams::default(), &lease)).await {
            Ok(_) => Ok(LeaseAttempt::Held),
            Err(error) if error.is_conflict() => Ok(LeaseAttempt::Conflict),
            Err(error) => Err(error),
        }
    }

    async fn create(&self) -> Result<LeaseAttempt, CallError> {
        let empty =
            Lease { metadata: ObjectMeta { name: Some(self.name.clone()), ..ObjectMeta::default() }, spec: None };
        let last_change = LastChange { resource_version: None, at: Instant::now() };
        let LeaseAction::Write(spec) = decide(&empty, &self.identity, &last_change, last_change.at, Timestamp::now())
        else {
            return Ok(LeaseAttempt::HeldByOther);
        };
        let lease = Lease { spec: Some(*spec), ..empty };
        match with_timeout("create Lease", self.leases.create(&PostParams::default(), &lease)).await {
            Ok(_) => Ok(LeaseAttempt::Held),
            Err(error) if error.is_conflict() => Ok(LeaseAttempt::Conflict),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(holder: &str, transitions: i32) -> Lease {
        Lease {
            spec: Some(LeaseSpec {
                holder_identity: Some(holder.into()),
                lease_transitions: Some(transitions),
                ..LeaseSpec::default()
            }),
            ..Lease::default()
        }
    }

    fn action(lease: &Lease, unchanged_for: Duration) -> LeaseAction {
        let at = Instant::now();
        let last_change = LastChange { resource_version: None, at };
        decide(lease, "me", &last_change, at + unchanged_for, Timestamp::UNIX_EPOCH)
    }

    #[test]
    fn the_lease_is_acquired_only_after_it_has_expired() {
        let other = lease("other", 4);
        assert_eq!(action(&other, Duration::from_secs(14)), LeaseAction::Wait);
        let LeaseAction::Write(spec) = action(&other, LEASE_DURATION) else { panic!("the Lease has expired") };
        assert_eq!((spec.holder_identity.as_deref(), spec.lease_transitions), (Some("me"), Some(5)));
    }

    #[test]
    fn a_renewal_keeps_the_number_of_transitions() {
        let LeaseAction::Write(spec) = action(&lease("me", 4), Duration::ZERO) else { panic!("the holder renews") };
        assert_eq!(spec.lease_transitions, Some(4));
    }

    #[test]
    fn a_released_lease_is_acquired_without_delay() {
        assert!(matches!(action(&lease("", 4), Duration::ZERO), LeaseAction::Write(_)));
    }

    #[tokio::test]
    async fn a_leader_stops_before_its_lease_expires_if_the_api_server_does_not_respond() {
        // An API server that accepts connections and never responds.
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = format!("http://{}", silent.local_addr().unwrap()).parse().unwrap();
        let client = Client::try_from(kube::Config::new(address)).unwrap();
        let mut election = Election::new(client, "odradek-system", "odradek-operator", "me");
        // Compares the order of two timers, which a busy machine does not change.
        let before_expiry = LEASE_DURATION.checked_sub(RETRY_PERIOD).unwrap();
        let reason = tokio::time::timeout(before_expiry, election.renew_until_lost()).await.unwrap();
        assert!(reason.contains("cannot renew the Lease"), "{reason}");
    }
}
