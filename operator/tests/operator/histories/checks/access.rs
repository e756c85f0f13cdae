// SPDX-License-Identifier: Apache-2.0
//! Checks that a client that could log in to the broker still can, and that a client that could not still cannot.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use crate::histories::logins::{Credential, is_refusal};
use crate::histories::resources::{
    CHOSEN, Kind, MEMBER_NAMES, describe, file, is_member_name, is_true, name, text, uid,
};
use crate::histories::snapshot::{Snapshot, is_working};

/// Number of former credentials that each check tries again. The broker delays each refusal.
const MAX_REFUSED: usize = 2;

/// Clients that have read the Secret of a User once, and keep using that copy.
#[derive(Default)]
pub(in crate::histories) struct Clients {
    /// By the uid of the User.
    accepted: BTreeMap<String, Accepted>,
    /// The last credentials that were revoked or replaced.
    refused: Vec<Credential>,
}

#[derive(Clone)]
struct Accepted {
    credential: Credential,
    /// Whether a person has asked for something that may end this credential.
    may_change: bool,
}

impl Clients {
    /// `is_affected` gets the uid and the name of each User.
    pub(in crate::histories) fn allow_changes(&mut self, is_affected: impl Fn(&str, &str) -> bool) {
        for (user, client) in &mut self.accepted {
            client.may_change |= is_affected(user, client.credential.user());
        }
    }

    /// The credentials that worked at the last check, and whose User is now deleted or excluded, or has another password.
    pub(super) fn ended<'a>(&'a self, now: &'a Snapshot) -> impl Iterator<Item = &'a Credential> {
        let has_ended = |(id, client): &(&String, &Accepted)| {
            admitted_user(id, now).is_none_or(is_working) && !is_inherited(&client.credential, now)
        };
        self.accepted.iter().filter(has_ended).map(|(_, client)| &client.credential)
    }

    /// The credentials that must not work. A User that does not work may have set a chosen password again.
    fn refused<'a>(&'a self, now: &'a Snapshot) -> impl Iterator<Item = &'a Credential> {
        let is_certain = |old: &&Credential| {
            !is_inherited(old, now) && now.resources.claimants((Kind::User, old.user())).into_iter().all(is_working)
        };
        self.ended(now).chain(self.refused.iter().filter(is_certain))
    }

    pub(super) async fn check(&self, now: &Snapshot, has_lost_volume: bool) -> Result<()> {
        for account in &now.kafka.accounts {
            let has_user = !is_member_name(account) || !now.resources.claimants((Kind::User, account)).is_empty();
            ensure!(has_user, "{account} has a password or ACLs, but no admitted User");
            let is_of_tenant = account.starts_with("h-") || account.starts_with("e-");
            ensure!(!is_of_tenant || now.resources.admits_tenants(), "the excluded tenant keeps its account {account}");
        }
        for user in now.resources.users().filter(|user| is_working(user) || is_true(user, "Ready")) {
            check_secret(user, now).await.with_context(|| describe(user))?;
        }
        for (id, Accepted { credential, .. }) in self.accepted.iter().filter(|(_, client)| !client.may_change) {
            let Some(user) = admitted_user(id, now).filter(|user| is_working(user) || !has_lost_volume) else {
                continue;
            };
            let is_same = |new: Credential| {
                (&new.password, &new.certificate, &new.ca)
                    == (&credential.password, &credential.certificate, &credential.ca)
            };
            let is_checked = is_working(user) && current(user, now).is_some_and(is_same);
            if !is_checked && let Some(result) = log_in(credential, now).await {
                let locked_out = || format!("a client cannot log in as before: {}", describe(user));
                ensure!(!result.with_context(locked_out)?.is_empty(), "{}: it may use no topic", locked_out());
            }
        }
        for credential in self.refused(now) {
            match log_in(credential, now).await {
                None => {}
                Some(Err(error)) if is_refusal(&error) => {}
                // A certificate stays valid, but has no permissions.
                Some(Ok(topics)) if credential.password.is_empty() && (topics.is_empty() || !now.enforces_acls()) => {}
                Some(result) => {
                    bail!("a former credential of {} still logs in, and may use {:?}", credential.username, result?)
                }
            }
        }
        Ok(())
    }

    /// The clients after a snapshot that has passed the checks.
    pub(super) fn after(&self, now: &Snapshot, has_lost_volume: bool) -> Self {
        let mut accepted = self.accepted.clone();
        accepted.retain(|id, _| admitted_user(id, now).is_some() && !has_lost_volume);
        let mut requests = now.resources.cluster["metadata"]["annotations"].as_object().into_iter().flatten();
        let replaces_ca = requests.any(|(annotation, _)| annotation.starts_with("odradek.dev/replace-"));
        for user in now.resources.users().filter(|user| is_working(user)) {
            let secret = now.secret(user, name(user)).unwrap();
            let credential = Credential::of_secret(secret);
            // No status shows whether the operator has seen an annotation yet.
            let [asked, done] = [user, secret].map(|of| &of["metadata"]["annotations"]["odradek.dev/rotate"]);
            let may_change = !asked.is_null() && asked != done || replaces_ca && credential.password.is_empty();
            accepted.insert(uid(user).to_owned(), Accepted { credential, may_change });
        }
        Self { accepted, refused: self.refused(now).take(MAX_REFUSED).cloned().collect() }
    }
}

fn admitted_user<'a>(id: &str, now: &'a Snapshot) -> Option<&'a Value> {
    now.resources.users().find(|user| uid(user) == id && now.resources.is_admitted(user))
}

pub(super) fn current(user: &Value, now: &Snapshot) -> Option<Credential> {
    now.secret(user, name(user)).map(Credential::of_secret)
}

/// Whether an admitted User may have this credential now.
fn is_inherited(credential: &Credential, now: &Snapshot) -> bool {
    now.resources.claimants((Kind::User, credential.user())).into_iter().any(|user| {
        // One that has stopped working may have taken over any password before.
        let has_same = !is_working(user) || current(user, now).is_some_and(|own| own.password == credential.password);
        user["status"]["username"] == credential.username && has_same
    })
}

/// Logs in wherever the broker accepts this type of credential now; `None` if it has no such listener.
async fn log_in(credential: &Credential, now: &Snapshot) -> Option<Result<Vec<String>>> {
    let broker = &now.broker;
    let address =
        if credential.password.is_empty() { &broker.for_certificates } else { broker.for_passwords.as_ref()? };
    Some(credential.permitted_topics(address, MEMBER_NAMES.as_flattened()).await)
}

/// The topic that the spec of a User allows.
pub(super) fn allowed_topic(user: &Value) -> &str {
    text(&user["spec"]["authorization"]["acls"][0]["resource"]["name"])
}

/// Logs in at the address in the Secret. A paused User that is ready has to work, but may still have an earlier spec.
async fn check_secret(user: &Value, now: &Snapshot) -> Result<()> {
    let (credential, all) = (current(user, now).context("it has no Secret")?, MEMBER_NAMES.as_flattened());
    let permitted = credential.permitted_topics(&now.namespaces.resolve(&credential.bootstrap), all).await;
    let permitted = permitted.context("cannot log in with its Secret")?;
    ensure!(!permitted.is_empty(), "it may use no topic");
    if !is_working(user) {
        return Ok(());
    }
    let authentication = &user["spec"]["authentication"];
    let other = if authentication["type"] == "tls" { &credential.password } else { &credential.certificate };
    ensure!(other.is_empty(), "its Secret has files of another type");
    if authentication["password"].is_object() {
        let chosen = now.secret(user, CHOSEN).map(|chosen| file(chosen, "password"));
        ensure!(chosen == Some(credential.password), "its Secret lacks the chosen password");
    }
    let is_open = permitted.len() == all.len() && !now.enforces_acls();
    ensure!(
        permitted == [allowed_topic(user)] || is_open,
        "it may use {permitted:?}, expected {}",
        allowed_topic(user)
    );
    Ok(())
}
