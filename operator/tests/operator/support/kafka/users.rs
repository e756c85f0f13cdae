// SPDX-License-Identifier: Apache-2.0
//! The users of the fake brokers, which check access control lists.

use std::collections::{BTreeMap, BTreeSet};

use odradek_plan::kafka::users::{KafkaUsers, ScramPassword, UserChanges, UserView};
use odradek_plan::kafka::{ClusterKey, KafkaError, KafkaFuture};
use odradek_security::acl::Acl;
use odradek_security::quota::{QuotaKey, QuotaValue};
use odradek_security::sasl::ScramMechanism;

use super::{FakeKafka, key};

/// A user with all that the brokers know of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct FakeUser {
    pub(crate) passwords: BTreeMap<ScramMechanism, ScramPassword>,
    pub(crate) acls: BTreeSet<Acl>,
    pub(crate) quotas: BTreeMap<QuotaKey, QuotaValue>,
}

impl FakeUser {
    /// The only password.
    pub(crate) fn password(&self) -> &str {
        assert_eq!(self.passwords.len(), 1, "{self:?}");
        &self.passwords.values().next().unwrap().password
    }
}

impl FakeKafka {
    pub(crate) fn user_of(&self, namespace: &str, cluster: &str, name: &str) -> Option<FakeUser> {
        self.state.lock().unwrap().users.get(&(key(namespace, cluster), name.into())).cloned()
    }

    /// Whether requests that set a password fail.
    pub(crate) fn drop_passwords(&self, drops: bool) {
        self.state.lock().unwrap().drops_passwords = drops;
    }

    /// Lets the requests that describe a user with this prefix fail.
    pub(crate) fn fail_users(&self, prefix: Option<&'static str>) {
        self.state.lock().unwrap().oversized_users = prefix;
    }

    pub(crate) fn put_user(&self, namespace: &str, cluster: &str, name: &str, user: FakeUser) {
        self.state.lock().unwrap().users.insert((key(namespace, cluster), name.into()), user);
    }
}

impl KafkaUsers for FakeKafka {
    fn user<'a>(&'a self, cluster: &'a ClusterKey, name: &'a str) -> KafkaFuture<'a, UserView> {
        Box::pin(async move {
            if self.state.lock().unwrap().oversized_users.is_some_and(|prefix| name.starts_with(prefix)) {
                return Err(KafkaError::TooLarge("the response is too large".into()));
            }
            self.reached(cluster, |state| {
                let user = state.users.get(&(cluster.clone(), name.to_owned())).cloned().unwrap_or_default();
                UserView {
                    mechanisms: user.passwords.into_keys().collect(),
                    acls: Some(user.acls),
                    quotas: user.quotas,
                }
            })
        })
    }

    fn alter_user<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        name: &'a str,
        changes: &'a UserChanges,
    ) -> KafkaFuture<'a, ()> {
        Box::pin(async move {
            if changes.password.is_some() && self.state.lock().unwrap().drops_passwords {
                return Err(KafkaError::Unreachable {
                    address: "played:9090".into(),
                    reason: "connection reset".into(),
                });
            }
            self.reached(cluster, |state| {
                let key = (cluster.clone(), name.to_owned());
                let user = state.users.entry(key.clone()).or_default();
                user.acls.extend(changes.created_acls.iter().cloned());
                user.acls.retain(|acl| !changes.deleted_acls.contains(acl));
                user.passwords.extend(changes.password.iter().map(|password| (password.mechanism, password.clone())));
                user.passwords.retain(|mechanism, _| !changes.deleted_mechanisms.contains(mechanism));
                for (quota, value) in &changes.quotas {
                    match value {
                        Some(value) => user.quotas.insert(*quota, *value),
                        None => user.quotas.remove(quota),
                    };
                }
                if *user == FakeUser::default() {
                    state.users.remove(&key);
                }
            })
        })
    }
}
