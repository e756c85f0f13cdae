// SPDX-License-Identifier: Apache-2.0
//! The steps that bring a mirror in line with its Mirror. Calls the brokers only through [`Kafka`]. The caller has checked the
//! namespace.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube_core::ResourceExt;
use odradek_crds::Mirror;
use odradek_crds::mirror::SentCredentials;
use odradek_model::MirrorId;
use odradek_security::mirror_request::{MirrorAction, MirrorRequest};
use odradek_wire::ErrorCode;
use odradek_wire::messages::MirrorDescription;

use super::plan;
use super::status::{MirrorOutcome, MirrorState};
use super::validate::{self, HashedCredentials, cluster_key};
use crate::failure::ValidationError;
use crate::kafka::{Kafka, KafkaError};
use crate::managed::outcome::{CREATED, KafkaChange, Outcome};
use crate::pause::Observation;
use crate::summary::BROKERS_REJECTED;

/// Creates the mirror, or brings the existing one in line with the spec. `changes` gets what has changed, even if a later step
/// fails.
pub async fn reconcile(
    mirror: &Mirror,
    credentials: Result<HashedCredentials, ValidationError>,
    now: &Time,
    kafka: &dyn Kafka,
    changes: &mut Vec<KafkaChange>,
) -> MirrorOutcome {
    let mut steps = Steps { mirror, now, kafka, changes };
    let outcome = match steps.describe().await {
        Ok(Some(present)) => steps.update(present, credentials).await,
        Ok(None) => steps.create(credentials).await,
        Err(error) => Err(error),
    };
    outcome.unwrap_or_else(|error| Outcome::of_error(&error))
}

/// Describes the mirror of a paused Cluster, and changes nothing.
pub async fn observe(mirror: &Mirror, pause: String, kafka: &dyn Kafka) -> MirrorOutcome {
    let name = mirror.name_any();
    match kafka.mirror(&cluster_key(mirror), &name).await {
        Ok(Some(description)) => {
            let credentials = plan::sent_credentials(mirror, &description);
            let pause = Some(format!("{pause}, so no change of this Mirror is applied; `odradek mirror` still works"));
            Outcome::Applied(MirrorState { description, obstacles: Vec::new(), credentials, is_pending: false, pause })
        }
        Ok(None) => Outcome::Paused(pause, Observation::missing(&format!("mirror {name}"))),
        Err(_) => Outcome::Paused(pause, Observation::Failed),
    }
}

/// Deletes the mirror if it exists. Only the controller can tell, since a broker's description may be outdated.
///
/// # Errors
/// Fails if the brokers cannot be reached or reject the deletion.
pub async fn delete(mirror: &Mirror, kafka: &dyn Kafka, changes: &mut Vec<KafkaChange>) -> Result<(), KafkaError> {
    let (name, request) = (mirror.name_any(), MirrorRequest { expected_id: None, action: MirrorAction::Delete });
    match kafka.alter_mirror(&cluster_key(mirror), &name, &request).await {
        Ok(()) => changes.push(describe_change(&name, &request.action)),
        Err(KafkaError::Refused { code, .. }) if code == ErrorCode::ResourceNotFound.name() => {}
        Err(error) => return Err(error),
    }
    Ok(())
}

struct Steps<'a> {
    mirror: &'a Mirror,
    now: &'a Time,
    kafka: &'a dyn Kafka,
    changes: &'a mut Vec<KafkaChange>,
}

impl Steps<'_> {
    async fn describe(&self) -> Result<Option<MirrorDescription>, KafkaError> {
        self.kafka.mirror(&cluster_key(self.mirror), &self.mirror.name_any()).await
    }

    async fn send(&mut self, expected_id: Option<MirrorId>, action: MirrorAction) -> Result<(), KafkaError> {
        let (name, request) = (self.mirror.name_any(), MirrorRequest { expected_id, action });
        self.kafka.alter_mirror(&cluster_key(self.mirror), &name, &request).await?;
        self.changes.push(describe_change(&name, &request.action));
        Ok(())
    }

    /// Returns whether the brokers have accepted a change. A rejection becomes an obstacle, and does not prevent other changes.
    async fn try_send(
        &mut self,
        field: &str,
        action: MirrorAction,
        state: &mut MirrorState,
    ) -> Result<bool, KafkaError> {
        match self.send(Some(MirrorId(state.description.id)), action).await {
            Err(error @ KafkaError::Refused { retriable: false, .. }) => {
                // The brokers' advice is written for the command line.
                let message = format!("{field}: {error}").replace("--force", "spec.failover.force");
                state.obstacles.push(ValidationError { reason: BROKERS_REJECTED, message });
                Ok(false)
            }
            result => result.map(|()| true),
        }
    }

    fn record(&self, credentials: &HashedCredentials) -> SentCredentials {
        SentCredentials { hash: credentials.hash.clone(), sent_at: self.now.clone() }
    }

    async fn create(
        &mut self,
        credentials: Result<HashedCredentials, ValidationError>,
    ) -> Result<MirrorOutcome, KafkaError> {
        let (spec, credentials) = match (validate::spec(self.mirror, None), credentials) {
            (Ok(spec), Ok(credentials)) => (spec, credentials),
            (spec, found) => return Ok(Outcome::Invalid(spec.err().into_iter().chain(found.err()).collect())),
        };
        let sent = self.record(&credentials);
        self.send(None, MirrorAction::Create { spec, credentials: credentials.values }).await?;
        let Some(description) = self.describe().await? else { return Ok(not_shown()) };
        let obstacles = plan::ignored(self.mirror, &description);
        Ok(Outcome::Applied(MirrorState {
            description,
            obstacles,
            credentials: Some(sent),
            is_pending: false,
            pause: None,
        }))
    }

    async fn update(
        &mut self,
        description: MirrorDescription,
        credentials: Result<HashedCredentials, ValidationError>,
    ) -> Result<MirrorOutcome, KafkaError> {
        let (mirror, id) = (self.mirror, description.id);
        let (obstacles, sent) = (plan::ignored(mirror, &description), plan::sent_credentials(mirror, &description));
        let mut state = MirrorState { description, obstacles, credentials: sent, is_pending: false, pause: None };
        let earlier_changes = self.changes.len();
        // The failover comes first, since it must not depend on anything else.
        if let Some(failover) = plan::failover(mirror, &state.description) {
            self.try_send("spec.failover", failover, &mut state).await?;
        }
        match validate::spec(mirror, Some(MirrorId(id))) {
            Ok(spec) => {
                let found = credentials.as_ref().ok();
                if let Some(update) =
                    plan::update(spec, found, state.credentials.as_ref(), &state.description, self.now)
                {
                    let sent = found.filter(|_| matches!(update, MirrorAction::Update { credentials: Some(_), .. }));
                    if self.try_send("spec", update, &mut state).await?
                        && let Some(sent) = sent
                    {
                        state.credentials = Some(self.record(sent));
                    }
                }
                if let Some(promotion) = plan::promotion(mirror, &state.description) {
                    self.try_send("spec.promote", promotion, &mut state).await?;
                }
            }
            Err(error) => state.obstacles.push(error),
        }
        state.obstacles.extend(credentials.err().map(|ValidationError { reason, message }| ValidationError {
            reason,
            message: format!("{message}; meanwhile the mirror keeps its former source and credentials"),
        }));
        if self.changes.len() > earlier_changes {
            let Some(changed) = self.describe().await?.filter(|changed| changed.id == id) else {
                return Ok(not_shown());
            };
            state.is_pending = plan::failover(mirror, &changed).or_else(|| plan::promotion(mirror, &changed)).is_some();
            state.description = changed;
        }
        Ok(Outcome::Applied(state))
    }
}

fn not_shown() -> MirrorOutcome {
    Outcome::Retrying { reason: "WaitingForBrokers", message: "the brokers do not show the change yet".to_owned() }
}

fn describe_change(name: &str, action: &MirrorAction) -> KafkaChange {
    let list = |topics: &[String]| match topics {
        [] => "all topics".to_owned(),
        [topic] => format!("topic {topic}"),
        [first, others @ ..] => format!("topic {first} and {} others", others.len()),
    };
    let (reason, note) = match action {
        MirrorAction::Create { .. } => (CREATED, format!("created mirror {name}")),
        MirrorAction::Delete => ("Deleted", format!("deleted mirror {name}; its unpromoted topics stay read-only")),
        MirrorAction::Promote { topics } => ("Promoting", format!("promoting {} of mirror {name}", list(topics))),
        MirrorAction::Failover { topics, .. } => {
            ("FailedOver", format!("failed over {} of mirror {name}", list(topics)))
        }
        MirrorAction::Update { credentials: Some(_), .. } => {
            ("SentCredentials", format!("sent the settings and the credentials of mirror {name}"))
        }
        MirrorAction::Update { .. } | MirrorAction::SetPaused(_) | MirrorAction::CancelPromotion { .. } => {
            ("Updated", format!("changed the settings of mirror {name}"))
        }
    };
    KafkaChange { reason, note }
}
