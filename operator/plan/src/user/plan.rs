// SPDX-License-Identifier: Apache-2.0
//! Compares the desired state of a user with the state that the brokers report. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::Secret;
use odradek_security::acl::Permission;

use super::acls;
use super::client_files::{self, CERTIFICATE, KEY, Login, PASSWORD, Proof};
use super::credential::Credential;
use super::validate::DesiredUser;
use crate::certificates::Identity;
use crate::cluster::certificates::text_of;
use crate::cluster::client_access::ClientListener;
use crate::failure::ValidationError;
use crate::kafka::users::{ScramPassword, UserChanges, UserView};
use crate::pause::{Observation, SECRET_OUTDATED};

/// The changes after which the brokers have exactly the desired user. The password is always set, since brokers do not
/// reveal it. A [`DesiredUser`] with only a name revokes all access.
pub fn changes(desired: &DesiredUser, view: &UserView, credential: Option<&Credential>) -> UserChanges {
    let present = view.acls.clone().unwrap_or_default();
    // Without an authorizer, brokers accept access control lists only from the operator's own principal.
    let wanted = view.acls.as_ref().map_or_else(BTreeSet::new, |_| desired.acls.clone());
    let mut quotas: BTreeMap<_, _> = desired
        .quotas
        .iter()
        .filter(|(key, value)| view.quotas.get(*key) != Some(*value))
        .map(|(key, value)| (*key, Some(*value)))
        .collect();
    quotas.extend(view.quotas.keys().filter(|key| !desired.quotas.contains_key(*key)).map(|key| (*key, None)));
    // Many ACLs need several requests. Between them, no permission may exist without the denial that restricts it.
    let mut created_acls: Vec<_> = wanted.difference(&present).cloned().collect();
    created_acls.sort_by_key(|acl| acl.permission == Permission::Allow);
    let mut deleted_acls: Vec<_> = present.difference(&wanted).cloned().collect();
    deleted_acls.sort_by_key(|acl| acl.permission == Permission::Deny);
    UserChanges {
        created_acls,
        password: desired.mechanism.zip(credential).map(|(mechanism, credential)| ScramPassword {
            mechanism,
            password: credential.password.clone(),
            salt: credential.salt.clone().into_bytes(),
        }),
        deleted_mechanisms: view.mechanisms.iter().copied().filter(|one| Some(*one) != desired.mechanism).collect(),
        deleted_acls,
        quotas,
    }
}

/// Checks whether a paused User can log in with its Secret, if it has one, and has the permissions of its spec.
pub fn observe(
    desired: &DesiredUser,
    view: &UserView,
    secret: Option<&Secret>,
    listeners: &[ClientListener],
) -> Observation {
    if desired.mechanism.is_some_and(|mechanism| !view.mechanisms.contains(&mechanism)) {
        return Observation::missing("the password");
    }
    let missing = changes(desired, view, None).created_acls;
    if let Some(acl) = missing.iter().find(|acl| acl.permission == Permission::Allow) {
        return Observation::missing(&format!("the ACL \"{}\"", acls::describe(acl)));
    }
    let Some(secret) = secret else { return Observation::Works };
    let password = text_of(secret, PASSWORD);
    let identity =
        text_of(secret, CERTIFICATE).zip(text_of(secret, KEY)).map(|(certificate, key)| Identity { certificate, key });
    let proof = match desired.mechanism {
        Some(mechanism) => password.as_deref().map(|password| Proof::Password(password, mechanism)),
        None => identity.as_ref().map(Proof::Certificate),
    };
    if proof
        .is_some_and(|proof| client_files::fits_listener(secret, &Login { username: &desired.name, proof }, listeners))
    {
        return Observation::Works;
    }
    let message = "the Secret was edited, or no longer fits a listener of the Cluster; end the pause to update it";
    Observation::Broken(SECRET_OUTDATED, message.into())
}

/// Describes the changes in one line, without secrets. Empty if the brokers had all before, as far as they reveal it.
pub fn describe(changes: &UserChanges, view: &UserView) -> String {
    let mut parts = Vec::new();
    if let Some(password) = &changes.password
        && !view.mechanisms.contains(&password.mechanism)
    {
        parts.push(format!("set a password for {}", password.mechanism.name()));
    }
    parts.extend(changes.deleted_mechanisms.iter().map(|one| format!("removed the password for {}", one.name())));
    let mut list = |verb: &str, items: Vec<String>| {
        if !items.is_empty() {
            parts.push(format!("{verb} {}", items.join(", ")));
        }
    };
    list("created ACLs:", changes.created_acls.iter().map(acls::describe).collect());
    list("removed ACLs:", changes.deleted_acls.iter().map(acls::describe).collect());
    let quotas = changes.quotas.iter().map(|(key, value)| match value {
        Some(value) => format!("{}={}", key.name(), value.get()),
        None => format!("{} removed", key.name()),
    });
    list("changed quotas:", quotas.collect());
    parts.join("; ")
}

/// The error if no listener accepts what the user has.
pub fn no_listener(proof: &Proof<'_>) -> ValidationError {
    ValidationError {
        reason: "NoListener",
        message: format!(
            "the Cluster has no listener with authentication by {}; add one to its spec.listeners",
            proof.description()
        ),
    }
}

/// The error if the spec has access control lists that the brokers do not check.
pub fn no_authorization(desired: &DesiredUser, has_authorization: bool) -> Option<ValidationError> {
    (!desired.acls.is_empty() && !has_authorization).then(|| ValidationError {
        reason: "NoAuthorization",
        message: "the brokers check no access control lists, so all clients have full access; set spec.authorization \
                  of the Cluster"
            .into(),
    })
}

#[cfg(test)]
mod tests {
    use odradek_security::quota::{QuotaKey, QuotaValue};
    use odradek_security::sasl::ScramMechanism::{Sha256, Sha512};

    use super::*;
    use crate::request_history::RequestHistory;

    fn desired() -> DesiredUser {
        let rules = "
- {resource: {type: topic, name: orders}, operations: [Read]}
- {resource: {type: group, name: shop}, operations: [Read]}
";
        DesiredUser {
            name: "shop".into(),
            mechanism: Some(Sha512),
            acls: acls::acls("shop", &serde_yaml::from_str::<Vec<_>>(rules).unwrap()).unwrap(),
            quotas: quotas(&[(QuotaKey::ProducerByteRate, 1000.0), (QuotaKey::ConsumerByteRate, 2000.0)]),
        }
    }

    fn quotas(given: &[(QuotaKey, f64)]) -> BTreeMap<QuotaKey, QuotaValue> {
        given.iter().map(|(key, value)| (*key, QuotaValue::new(*value).unwrap())).collect()
    }

    fn credential() -> Credential {
        Credential { password: "secret".into(), salt: "salt".into(), rotation: RequestHistory::default() }
    }

    /// What the brokers have after the changes.
    fn apply(view: &UserView, changes: &UserChanges) -> UserView {
        let mut view = view.clone();
        if let Some(acls) = &mut view.acls {
            acls.extend(changes.created_acls.iter().cloned());
            acls.retain(|acl| !changes.deleted_acls.contains(acl));
        }
        view.mechanisms.extend(changes.password.iter().map(|password| password.mechanism));
        view.mechanisms.retain(|one| !changes.deleted_mechanisms.contains(one));
        for (key, value) in &changes.quotas {
            match value {
                Some(value) => view.quotas.insert(*key, *value),
                None => view.quotas.remove(key),
            };
        }
        view
    }

    #[test]
    fn a_new_user_gets_all_that_its_spec_lists() {
        let unknown = UserView { acls: Some(BTreeSet::new()), ..UserView::default() };
        let first = changes(&desired(), &unknown, Some(&credential()));
        assert_eq!(
            describe(&first, &unknown),
            "set a password for SCRAM-SHA-512; created ACLs: allow Read on Topic orders, allow Read on Group shop; \
             changed quotas: producer_byte_rate=1000, consumer_byte_rate=2000"
        );
        // Only the password is set again.
        let view = apply(&unknown, &first);
        let again = changes(&desired(), &view, Some(&credential()));
        assert_eq!(again, UserChanges { password: first.password, ..UserChanges::default() });
        assert_eq!(describe(&again, &view), "");
    }

    #[test]
    fn what_the_spec_does_not_list_is_removed() {
        let rules = "[{resource: {type: topic, name: '*'}, operations: [All]}]";
        let foreign = acls::acls("shop", &serde_yaml::from_str::<Vec<_>>(rules).unwrap()).unwrap();
        let drifted = UserView {
            mechanisms: [Sha256, Sha512].into(),
            acls: Some(desired().acls.into_iter().chain(foreign.clone()).collect()),
            quotas: quotas(&[
                (QuotaKey::ProducerByteRate, 5.0),
                (QuotaKey::ConsumerByteRate, 2000.0),
                (QuotaKey::RequestPercentage, 50.0),
            ]),
        };
        let found = changes(&desired(), &drifted, Some(&credential()));
        assert_eq!(found.deleted_acls, foreign.into_iter().collect::<Vec<_>>());
        assert_eq!(found.deleted_mechanisms, [Sha256]);
        assert_eq!(
            describe(&found, &drifted),
            "removed the password for SCRAM-SHA-256; removed ACLs: allow All on Topic *; changed quotas: \
             producer_byte_rate=1000, request_percentage removed"
        );
        let corrected = apply(&drifted, &found);
        assert_eq!((corrected.acls, corrected.quotas), (Some(desired().acls), desired().quotas));
    }

    #[test]
    fn a_user_with_only_a_name_loses_all_access() {
        let unknown = UserView { acls: Some(BTreeSet::new()), ..UserView::default() };
        let view = apply(&unknown, &changes(&desired(), &unknown, Some(&credential())));
        let nothing = DesiredUser { name: "shop".into(), ..DesiredUser::default() };
        assert_eq!(apply(&view, &changes(&nothing, &view, None)), unknown);
        assert_eq!(changes(&nothing, &unknown, None), UserChanges::default());
    }

    #[test]
    fn without_an_authorizer_no_acl_is_created_and_the_user_learns_it() {
        let open = UserView::default();
        assert!(changes(&desired(), &open, Some(&credential())).created_acls.is_empty());
        assert_eq!(no_authorization(&desired(), false).unwrap().reason, "NoAuthorization");
        let without_acls = DesiredUser { acls: BTreeSet::new(), ..desired() };
        assert_eq!(no_authorization(&without_acls, false), None);
    }

    #[test]
    fn a_paused_user_needs_its_password_and_its_permissions_but_not_its_quotas() {
        let works = |view: &UserView| observe(&desired(), view, None, &[]) == Observation::Works;
        let complete = UserView { mechanisms: [Sha512].into(), acls: Some(desired().acls), ..UserView::default() };
        assert!(works(&complete));
        assert!(!works(&UserView { mechanisms: [Sha256].into(), ..complete.clone() }));
        assert!(!works(&UserView { acls: Some(BTreeSet::new()), ..complete }));
    }
}
