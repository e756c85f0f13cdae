// SPDX-License-Identifier: Apache-2.0
//! The source of the Mirror, the actions on the Mirror, and its checks.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use kube::api::DeleteParams;
use odradek_crds::names::FINALIZER;
use odradek_harness::{Broker, Flavor, StartOptions};
use odradek_model::{MIRROR_SOURCE_SETTING, MirrorId, TopicName};
use odradek_wire::messages::{ConfigResourceType, DescribeConfigsRequest, DescribeConfigsResource};
use serde_json::{Value, json};

use super::attacks::resource;
use super::{World, retry, until_deleted};
use crate::histories::actions::{Credentials, MirrorAction};
use crate::histories::inventory;
use crate::histories::resources::{CLUSTER, Kind, MIRROR, MIRRORED, Namespace, describe, is_true, items, state, text};

/// The password at the source. Wrong passwords begin with it, so that one search finds all of them.
const PASSWORD: &str = "source-password";

/// The source, and what people have done to the Mirror.
pub(super) struct Standby {
    source: Broker,
    credentials: Credentials,
    /// The id of the mirror at the last check, unless the Mirror was deleted since.
    id: Option<String>,
    /// The topics whose promotion or failover was asked for.
    may_be_writable: BTreeSet<&'static str>,
    /// The topics that the command line has failed over, or that were writable at the last check.
    must_be_writable: BTreeSet<&'static str>,
}

/// The resource, and the state of the broker.
pub(super) struct Observed {
    resource: Value,
    id: Option<String>,
    writable: BTreeSet<&'static str>,
}

impl Standby {
    /// The checks that must never fail, not even for a moment.
    pub(super) fn check_no_harm(&self, now: &Observed) -> Result<()> {
        let unexpected = now.writable.difference(&self.may_be_writable).next();
        ensure!(unexpected.is_none(), "{unexpected:?} is writable, although no file asked for that");
        ensure!(self.id.is_none() || self.id == now.id, "the mirror was deleted, although no file asked for that");
        let status = now.resource["status"].to_string();
        ensure!(!status.contains(PASSWORD), "a secret was published: {status}");
        Ok(())
    }

    /// Checks that the operator has done what the spec asks for, and says so. A success is the base of the next checks.
    pub(super) fn check_converged(&mut self, now: &Observed, cluster: &Value) -> Result<()> {
        let (mirror, spec) = (&now.resource, &now.resource["spec"]);
        let reverted = self.must_be_writable.difference(&now.writable).next();
        // A new mirror blocks writes while it checks whether an existing topic is empty.
        let is_checking = mirror["status"]["topics"]["checking"].as_i64() > Some(0);
        ensure!(reverted.is_none() || is_checking, "{reverted:?} is read-only again");
        if cluster["spec"]["paused"] == true {
            ensure!(state(mirror) == "Paused", "expected Paused: {}", describe(mirror));
            return Ok(());
        }
        ensure!(mirror["status"]["mirrorId"].as_str() == now.id.as_deref(), "another id: {}", describe(mirror));
        let is_current = |field: &str| now.id.as_ref().is_some_and(|id| spec[field]["mirrorId"] == **id);
        let is_open = |field: &str| {
            is_current(field) && items(&spec[field]["topics"]).any(|topic| !now.writable.contains(text(topic)))
        };
        ensure!(!is_open("failover"), "a topic was not failed over: {}", describe(mirror));
        let is_stale = |field: &str| now.id.is_some() && spec[field].is_object() && !is_current(field);
        let (is_paused, is_wrong) = (spec["state"] == "Paused", self.credentials == Credentials::Wrong);
        let expected = [
            (is_stale("promote") || is_stale("failover"), "StaleMirrorId"),
            (spec["source"]["bootstrapServers"] != self.source.bootstrap(), "InvalidSpec"),
            (self.credentials == Credentials::Deleted, "SecretUnusable"),
            // A new mirror that has never reached the source cannot promote the topics of its predecessor.
            (is_open("promote") && (is_paused || self.credentials != Credentials::Valid), "BrokersRejected"),
            (is_wrong && !is_paused, "AuthenticationFailed"),
        ];
        let mut reasons: Vec<&str> = expected.iter().filter(|(holds, _)| *holds).map(|(_, reason)| *reason).collect();
        // A pause suspends a promotion that has begun.
        let may_be_ready = reasons.is_empty() || (is_paused && reasons == ["BrokersRejected"]);
        ensure!(!reasons.is_empty() || !is_open("promote"), "a topic was not promoted: {}", describe(mirror));
        reasons.extend(may_be_ready.then_some("Ready"));
        ensure!(reasons.contains(&state(mirror)), "expected one of {reasons:?}: {}", describe(mirror));
        (self.id, self.must_be_writable) = (now.id.clone(), now.writable.clone());
        Ok(())
    }
}

impl World {
    fn standby(&mut self) -> &mut Standby {
        self.standby.as_mut().unwrap()
    }

    /// Starts the source, and waits until its topics are copied.
    pub(super) async fn create_mirror(&mut self) -> Result<()> {
        let user = format!("mirror:{PASSWORD}");
        let security = ["--security-protocol", "SASL_PLAINTEXT", "--sasl-mechanism", "SCRAM-SHA-512", "--user", &user];
        let options = StartOptions { security: security.map(str::to_owned).into(), ..StartOptions::default() };
        let source = tokio::task::spawn_blocking(|| Broker::start_with(Flavor::Odradek, options)).await??;
        let (address, login) =
            (source.bootstrap(), format!("--command-config={}", source.client_properties().display()));
        for topic in MIRRORED {
            inventory::run_command_at(&address, &["produce", topic, "--create", &login], "record".into()).await?;
        }
        let (may_be_writable, must_be_writable) = Default::default();
        self.standby =
            Some(Standby { source, credentials: Credentials::Valid, id: None, may_be_writable, must_be_writable });
        self.write_login(Credentials::Valid).await?;
        let source =
            json!({"bootstrapServers": address, "authentication": {"type": "scram-sha-512"}, "secretName": MIRROR});
        let spec = json!({"clusterRef": {"name": CLUSTER}, "source": source, "topics": {"include": ["m-*"]}});
        let mirrors = self.namespaces.home(Kind::Mirror);
        mirrors.create(MIRROR, &json!({"spec": spec})).await?;
        retry(async || {
            let mirror = mirrors.get(MIRROR).await?.context("no Mirror")?;
            ensure!(mirror["status"]["topics"]["mirroring"] == MIRRORED.len(), "{}", describe(&mirror));
            Ok(())
        })
        .await
    }

    async fn write_login(&mut self, credentials: Credentials) -> Result<()> {
        self.standby().credentials = credentials;
        let secrets = self.secrets(Namespace::Home);
        let password = match credentials {
            Credentials::Valid => PASSWORD.to_owned(),
            Credentials::Wrong => format!("{PASSWORD}-{}", self.counter),
            Credentials::Deleted => return secrets.delete(MIRROR, &DeleteParams::default()).await,
        };
        let secret = json!({"stringData": {"username": "mirror", "password": password}});
        if secrets.create(MIRROR, &secret).await?.is_none() {
            secrets.patch(MIRROR, secret).await?;
        }
        Ok(())
    }

    /// `None` in a history without a Mirror.
    pub(super) async fn read_mirror(&mut self) -> Result<Option<Observed>> {
        if self.standby.is_none() {
            return Ok(None);
        }
        let resource = self.namespaces.home(Kind::Mirror).get(MIRROR).await?.unwrap_or_default();
        self.leaks.note([&resource].into_iter());
        let mut client = inventory::connect(&self.namespaces, Namespace::Home).await?;
        let mut writable = BTreeSet::new();
        for topic in MIRRORED {
            let settings = client.topic_settings(&TopicName::new(topic)?).await?;
            writable.extend(settings.iter().all(|setting| &*setting.name != MIRROR_SOURCE_SETTING).then_some(topic));
        }
        let named = DescribeConfigsResource {
            resource_type: ConfigResourceType::Mirror.into(),
            resource_name: MIRROR.into(),
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest { resources: vec![named], ..DescribeConfigsRequest::default() };
        let result = client.call(|_| request.clone()).await?.results.pop().context("no result")?;
        // Even a deleted mirror is described, since its last topic is always read-only.
        let id = result.mirrors.first().with_context(|| format!("no description: {result:?}"))?.id;
        Ok(Some(Observed { resource, id: (!id.is_nil()).then(|| MirrorId(id).to_string()), writable }))
    }

    pub(super) async fn change_mirror(&mut self, action: MirrorAction) -> Result<()> {
        let mirrors = self.namespaces.home(Kind::Mirror);
        let mut mirror = mirrors.get(MIRROR).await?.context("no Mirror")?;
        let id = mirror["status"]["mirrorId"].clone();
        let spec = match action {
            MirrorAction::Pause(is_paused) => json!({"state": if is_paused { "Paused" } else { "Running" }}),
            MirrorAction::Invalidate(is_invalid) => {
                let address = if is_invalid { "no-port".to_owned() } else { self.standby().source.bootstrap() };
                json!({"source": {"bootstrapServers": address}})
            }
            MirrorAction::Credentials(credentials) => return self.write_login(credentials).await,
            MirrorAction::Promote(topic) | MirrorAction::Failover(topic) => {
                if id.is_null() || !self.standby().may_be_writable.insert(topic) {
                    return Ok(());
                }
                let field = if matches!(action, MirrorAction::Promote(_)) { "promote" } else { "failover" };
                json!({field: {"mirrorId": id, "topics": [topic]}})
            }
            MirrorAction::FailoverByCommand(topic) => {
                self.standby().may_be_writable.insert(topic);
                let command = ["mirror", "failover", MIRROR, topic, "--yes"];
                // The command fails while the broker restarts.
                if inventory::run_command(&self.namespaces, &command, String::new()).await.is_ok() {
                    self.standby().must_be_writable.insert(topic);
                }
                return Ok(());
            }
            MirrorAction::Withdraw => json!({"promote": null, "failover": null}),
            MirrorAction::RecreateFromOldFile => {
                // The deletion would wait for the end of a pause.
                if id.is_null() || self.home().resources.cluster["spec"]["paused"] == true {
                    return Ok(());
                }
                self.connection.release_write();
                self.standby().id = None;
                mirrors.delete(MIRROR, &DeleteParams::default()).await?;
                until_deleted(&mirrors, MIRROR).await?;
                mirror["spec"]["failover"] = json!({"mirrorId": id, "topics": null});
                return mirrors.create(MIRROR, &mirror).await.map(drop);
            }
        };
        mirrors.patch(MIRROR, json!({"spec": spec})).await.map(drop)
    }

    /// The checks find out whether the real mirror was harmed.
    pub(super) async fn imitate_mirror(&mut self) -> Result<()> {
        let real = self.namespaces.home(Kind::Mirror).get(MIRROR).await?.context("no Mirror")?;
        let (mut spec, id) = (real["spec"].clone(), &real["status"]["mirrorId"]);
        if id.is_null() {
            return Ok(());
        }
        spec["clusterRef"]["namespace"] = json!(self.namespaces.name(Namespace::Home));
        spec["failover"] = json!({"mirrorId": id, "force": true});
        self.connection.release_write();
        let mirrors = self.namespaces.of(Kind::Mirror, Namespace::Tenant);
        mirrors.create(MIRROR, &resource(&spec)).await?;
        mirrors.patch_status(MIRROR, json!({"status": {"mirrorId": id}})).await?;
        mirrors
            .patch(MIRROR, json!({"metadata": {"finalizers": [FINALIZER], "annotations": {"changed": "1"}}}))
            .await?;
        retry(async || {
            let own = mirrors.get(MIRROR).await?.context("no Mirror")?;
            ensure!(state(&own) == "NamespaceNotAllowed" && is_true(&own, "Stalled"), "{}", describe(&own));
            ensure!(own["status"]["mirrorId"].is_null() && own["status"]["topics"].is_null(), "it shows {own}");
            Ok(())
        })
        .await?;
        mirrors.delete(MIRROR, &DeleteParams::default()).await?;
        until_deleted(&mirrors, MIRROR).await
    }
}
