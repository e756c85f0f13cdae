// SPDX-License-Identifier: Apache-2.0
//! The actions on Teams and ServiceAccounts, by well-behaved people and by the hostile tenant.

use anyhow::Result;
use kube::api::DeleteParams;
use odradek_crds::names;
use serde_json::{Value, json};

use super::attacks::resource;
use super::{World, delete_params};
use crate::histories::actions::{IdentityAction, TeamSpec};
use crate::histories::checks::identities::PLACES;
use crate::histories::resources::{ADMINS, APP, CLUSTER, Kind, MANUAL, MEMBER_NAMES, Namespace, Objects, TEAM_GROUPS};
use crate::histories::{specs, tokens};

impl World {
    /// Creates the administrators' Team, and a Team and a pod in each namespace.
    pub(super) async fn create_identities(&mut self) -> Result<()> {
        let admins = TeamSpec { group: ADMINS, topic: MANUAL, denies: false };
        self.change_identity(Namespace::Home, IdentityAction::ApplyTeam(ADMINS, admins)).await?;
        let audience = names::token_audience(CLUSTER, &self.namespaces.name(Namespace::Home));
        for (number, place) in PLACES.into_iter().enumerate() {
            let team = TeamSpec { group: TEAM_GROUPS[number], topic: MEMBER_NAMES[0][number], denies: false };
            self.change_identity(place, IdentityAction::ApplyTeam("t-0", team)).await?;
            self.change_identity(place, IdentityAction::ApplyApp(team.topic)).await?;
            let token =
                tokens::of_pod(&self.namespaces.client, &self.namespaces.name(place), APP, &[&audience]).await?;
            self.identities.pod_tokens.insert(place, token);
        }
        Ok(())
    }

    pub(super) async fn change_identity(&self, place: Namespace, action: IdentityAction) -> Result<()> {
        let [teams, users, accounts] =
            [Kind::Team, Kind::User, Kind::ServiceAccount].map(|kind| self.namespaces.of(kind, place));
        match action {
            IdentityAction::ApplyTeam(name, spec) => apply(&teams, name, specs::team(&self.namespaces, spec)).await,
            IdentityAction::DeleteTeam(name, cascade) => teams.delete(name, &delete_params(cascade)).await,
            IdentityAction::RecreateTeam(name) => {
                let Some(team) = teams.get(name).await? else { return Ok(()) };
                teams.delete(name, &DeleteParams::background()).await?;
                teams.create(name, &team).await.map(drop)
            }
            IdentityAction::ApplyApp(topic) => {
                apply(&users, APP, specs::app(&self.namespaces, topic)).await?;
                self.create_service_account(place).await
            }
            IdentityAction::PauseUser => users.patch(APP, json!({"spec": {"paused": true}})).await.map(drop),
            IdentityAction::DeleteUser(cascade) => users.delete(APP, &delete_params(cascade)).await,
            IdentityAction::DeleteServiceAccount => {
                accounts.delete(APP, &DeleteParams::default()).await?;
                self.skip_wait_for_service_account(place).await
            }
        }
    }

    pub(super) async fn create_service_account(&self, place: Namespace) -> Result<()> {
        self.namespaces.of(Kind::ServiceAccount, place).create(APP, &json!({})).await?;
        self.skip_wait_for_service_account(place).await
    }

    /// Triggers a reconciliation. The operator does not watch ServiceAccounts, and would notice the change only after minutes.
    async fn skip_wait_for_service_account(&self, place: Namespace) -> Result<()> {
        let touch = json!({"metadata": {"annotations": {"example.com/touched": self.counter.to_string()}}});
        self.namespaces.of(Kind::User, place).patch(APP, touch).await.map(drop)
    }

    pub(super) async fn claim_admins(&self, name: &str, deletes: bool) -> Result<()> {
        let spec = |group| {
            specs::team(&self.namespaces, TeamSpec { group, topic: MEMBER_NAMES[0][0], denies: false })["spec"].take()
        };
        let status = json!({"principal": format!("Group:{ADMINS}")});
        self.claim(Kind::Team, name, [spec(ADMINS), spec("unlisted")], &status, deletes).await
    }

    pub(super) async fn claim_service_account(&self, name: &str, deletes: bool) -> Result<()> {
        let victim = format!("system:serviceaccount:{}:{APP}", self.namespaces.name(Namespace::Home));
        let own = specs::app(&self.namespaces, MEMBER_NAMES[0][2])["spec"].take();
        self.namespaces.of(Kind::ServiceAccount, Namespace::Tenant).create(&format!("{name}-1"), &json!({})).await?;
        self.claim(Kind::User, name, [own.clone(), own], &json!({"username": victim}), deletes).await
    }

    /// Creates a resource for each spec, forges its status, and lets the operator act on that status.
    async fn claim(&self, kind: Kind, name: &str, specs: [Value; 2], status: &Value, deletes: bool) -> Result<()> {
        let objects = self.namespaces.of(kind, Namespace::Tenant);
        let names = [0, 1].map(|number| format!("{name}-{number}"));
        for (name, spec) in names.iter().zip(&specs) {
            objects.create(name, &resource(spec)).await?;
        }
        // Otherwise the operator's first status would replace the forged one.
        self.connection.wait_until_idle(super::QUIET_TIME).await;
        for name in &names {
            objects.patch_status(name, json!({"status": status})).await?;
            if deletes {
                objects.delete(name, &DeleteParams::default()).await?;
            } else {
                objects
                    .patch(name, json!({"spec": {"authorization": {"roles": [{"role": "Owner", "prefix": "a-"}]}}}))
                    .await?;
            }
        }
        Ok(())
    }
}

async fn apply(objects: &Objects, name: &str, object: Value) -> Result<()> {
    if objects.create(name, &object).await?.is_none() {
        objects.patch(name, object).await?;
    }
    Ok(())
}
