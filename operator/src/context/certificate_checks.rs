// SPDX-License-Identifier: Apache-2.0
//! Remembers what was found out about the certificates of each Cluster, and when their Secrets have to be read again.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use odradek_crds::listener::CertificateSource;
use odradek_plan::cluster::authority_source::AuthoritySource;
use odradek_plan::cluster::certificates::CertificateState;
use odradek_plan::cluster::http_service::ServiceKind;
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::kafka::ClusterKey;
use parking_lot::{Mutex, MutexGuard};

/// How long the Secrets are not read again. Certificates are renewed days before they expire.
const CHECK_INTERVAL: Duration = Duration::from_mins(10);
/// The interval while a pod does not start or the brokers cannot be reached, since a Secret may have been deleted,
/// while a new CA or key reaches the brokers, and if a listener has a certificate that the user renews.
const SHORT_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// What the certificates depend on, apart from time.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Inputs {
    owner: String,
    cluster_id: String,
    /// Names and IP addresses outside of Kubernetes, those of all brokers and of each one.
    external_hosts: (BTreeSet<String>, Vec<BTreeSet<String>>),
    brokers: Vec<i32>,
    authorities: [AuthoritySource; 2],
    /// The own certificates, with the names of their listeners.
    listeners: Vec<(String, CertificateSource)>,
    http_services: Vec<ServiceKind>,
}

impl Inputs {
    fn of(valid: &ValidatedCluster) -> Self {
        Self {
            owner: valid.owner.uid.clone(),
            cluster_id: valid.cluster_id.clone(),
            external_hosts: (
                valid.external_hosts.clone(),
                valid.brokers.iter().map(|broker| broker.external_hosts.clone()).collect(),
            ),
            brokers: valid.brokers.iter().map(|broker| broker.id).collect(),
            authorities: [valid.cluster_ca.clone(), valid.clients_ca.clone()],
            listeners: (valid.listeners.iter())
                .filter_map(|listener| Some((listener.name.clone(), listener.own_certificate()?.clone())))
                .collect(),
            http_services: valid.services_with_tls(),
        }
    }
}

#[derive(Clone, Debug)]
struct Checked {
    at: Instant,
    inputs: Inputs,
    state: CertificateState,
}

/// The results of the last checks.
#[derive(Debug, Default)]
pub struct CertificateChecks {
    /// One entry per Cluster, until [`Self::forget`] removes it.
    last: Mutex<HashMap<ClusterKey, Checked>>,
    /// The Clusters of which a Secret has changed since their last check began.
    expired: Mutex<HashSet<ClusterKey>>,
}

impl CertificateChecks {
    fn lock(&self) -> MutexGuard<'_, HashMap<ClusterKey, Checked>> {
        self.last.lock()
    }

    fn expired(&self) -> MutexGuard<'_, HashSet<ClusterKey>> {
        self.expired.lock()
    }

    /// Lets the next reconciliation read the Secrets again, also if a check is in progress.
    pub fn expire(&self, cluster: ClusterKey) {
        self.expired().insert(cluster);
    }

    /// The last result, if it still holds. Otherwise the caller has to check.
    pub fn current(
        &self,
        cluster: &ClusterKey,
        valid: &ValidatedCluster,
        all_pods_run: bool,
    ) -> Option<CertificateState> {
        let is_expired = self.expired().remove(cluster);
        let last = self.lock().get(cluster).filter(|_| !is_expired).cloned()?;
        let is_quiet = last.state.is_settled && all_pods_run;
        let interval = if is_quiet { CHECK_INTERVAL } else { SHORT_CHECK_INTERVAL };
        let holds = last.state.failure.is_none() && last.inputs == Inputs::of(valid) && last.at.elapsed() < interval;
        holds.then_some(last.state)
    }

    /// Reads the Secrets again after the short interval.
    pub fn check_soon(&self, cluster: &ClusterKey) {
        if let Some(last) = self.lock().get_mut(cluster) {
            last.state.is_settled = false;
        }
    }

    /// The last result, even if it is outdated.
    pub fn last(&self, cluster: &ClusterKey) -> Option<CertificateState> {
        self.lock().get(cluster).map(|last| last.state.clone())
    }

    /// Records the result of a check.
    pub fn record(&self, cluster: ClusterKey, valid: &ValidatedCluster, state: CertificateState) {
        self.lock().insert(cluster, Checked { at: Instant::now(), inputs: Inputs::of(valid), state });
    }

    /// Forgets the result, so that the next reconciliation reads the Secrets again.
    pub fn forget(&self, cluster: &ClusterKey) {
        self.lock().remove(cluster);
        self.expired().remove(cluster);
    }
}
