// SPDX-License-Identifier: Apache-2.0
//! Decides what a caller may do with a subject, from the operations that the brokers allow the caller's account on the
//! subject's topic (KIP-430).

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use axum::http::StatusCode;
use odradek_model::{Account, TopicName};
use odradek_registry::{ErrorCode, Subject};
use odradek_security::acl::Operation;
use odradek_service::{Caller, RECHECK_INTERVAL};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::brokers::{REQUEST_TIMEOUT, within};
use crate::error::ApiError;

/// How long a permission outlasts its ACL.
const GRANT_LIFETIME: Duration = RECHECK_INTERVAL;
/// How long a refusal outlasts a new ACL. It limits the requests to the brokers that a retrying client causes.
const REFUSAL_LIFETIME: Duration = Duration::from_secs(1);
/// Topics that a session remembers, in at most 80 KB. An application uses fewer.
const MAX_CACHED_TOPICS: usize = 256;
/// Topics in one Metadata request, whose response has all their partitions.
const MAX_REQUEST_TOPICS: usize = 1000;

/// What a request does with a subject, or with a whole context.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Access {
    Read,
    Write,
}

/// A topic, or `None` for the cluster.
type Resource = Option<TopicName>;

impl Access {
    /// One of these operations is needed.
    fn operations(self, resource: Option<&TopicName>) -> (&'static [Operation], &'static str) {
        match (self, resource) {
            (Self::Read, Some(_)) => (&[Operation::Read, Operation::Write], "Read or Write"),
            (Self::Write, Some(_)) => (&[Operation::Write], "Write"),
            (Self::Read, None) => (&[Operation::Describe], "Describe"),
            (Self::Write, None) => (&[Operation::Alter], "Alter"),
        }
    }

    /// False also if the broker does not report the operations.
    fn is_allowed(self, resource: Option<&TopicName>, bits: i32) -> bool {
        self.operations(resource).0.iter().any(|operation| bits & (1 << operation.id()) != 0)
    }
}

fn resource_of(subject: &Subject) -> Resource {
    TopicName::new(&subject.topic()).ok()
}

/// The authorized operations of one session, each with the time of the response.
#[derive(Default)]
struct Cache(Mutex<HashMap<Resource, (i32, Instant)>>);

impl Cache {
    fn entries(&self) -> MutexGuard<'_, HashMap<Resource, (i32, Instant)>> {
        self.0.lock()
    }
}

/// The permissions of a caller. Without a login there is no caller, and everything is allowed.
#[derive(Clone)]
pub(crate) struct Permissions(pub(crate) Option<Caller>);

impl Permissions {
    /// The account that pays for what the caller stores.
    pub(crate) fn account(&self) -> Account {
        Account::from_name(self.0.as_ref().and_then(Caller::account))
    }

    pub(crate) async fn require(&self, access: Access, subject: &Subject) -> Result<(), ApiError> {
        self.require_all(access, &[subject]).await
    }

    pub(crate) async fn require_all(&self, access: Access, subjects: &[&Subject]) -> Result<(), ApiError> {
        let allowed = self.decide(access, subjects).await?;
        let Some(index) = allowed.iter().position(|is_allowed| !is_allowed) else { return Ok(()) };
        let resource = resource_of(subjects[index]);
        let operation = access.operations(resource.as_ref()).1;
        let resource = resource.map_or_else(|| "the cluster".to_owned(), |topic| format!("topic {topic}"));
        Err(ApiError::forbidden(format!(
            "User is denied this operation: it needs an ACL for {operation} on {resource}."
        )))
    }

    pub(crate) async fn allows(&self, access: Access, subject: &Subject) -> Result<bool, ApiError> {
        Ok(self.decide(access, &[subject]).await?.contains(&true))
    }

    /// Whether the caller is known to be allowed to read the subject, without a request to the brokers.
    pub(crate) fn is_known_readable(&self, subject: &Subject) -> bool {
        let Some(caller) = &self.0 else { return true };
        let resource = resource_of(subject);
        let known = caller.state::<Cache>().entries().get(&resource).copied();
        known.is_some_and(|(bits, time)| {
            Access::Read.is_allowed(resource.as_ref(), bits) && time.elapsed() < GRANT_LIFETIME
        })
    }

    /// The items whose subjects the caller may read.
    pub(crate) async fn readable<T>(&self, mut items: Vec<T>, subject: fn(&T) -> &Subject) -> Result<Vec<T>, ApiError> {
        let subjects: Vec<&Subject> = items.iter().map(subject).collect();
        let mut allowed = self.decide(Access::Read, &subjects).await?.into_iter();
        items.retain(|_| allowed.next() == Some(true));
        Ok(items)
    }

    /// Whether the access is allowed, for each subject.
    async fn decide(&self, access: Access, subjects: &[&Subject]) -> Result<Vec<bool>, ApiError> {
        let Some(caller) = &self.0 else { return Ok(vec![true; subjects.len()]) };
        let cache = caller.state::<Cache>();
        let resources: Vec<Resource> = subjects.iter().copied().map(resource_of).collect();
        let (mut allowed, mut unknown) = (BTreeSet::new(), BTreeSet::new());
        for resource in &resources {
            let known = cache.entries().get(resource).copied();
            match known.map(|(bits, time)| (access.is_allowed(resource.as_ref(), bits), time.elapsed())) {
                Some((true, age)) if age < GRANT_LIFETIME => allowed.insert(resource.clone()),
                Some((false, age)) if age < REFUSAL_LIFETIME => continue,
                _ => unknown.insert(resource.clone()),
            };
        }
        if !unknown.is_empty() {
            let reported = Box::pin(ask_brokers(caller, &unknown)).await.map_err(|error| {
                if caller.has_ended() {
                    return ApiError::of_status(
                        StatusCode::UNAUTHORIZED,
                        "The brokers no longer accept these credentials.",
                    );
                }
                ApiError::new(ErrorCode::Store, format!("The brokers did not report the permissions: {error}"))
            })?;
            let (granted, refused): (Vec<_>, Vec<_>) =
                reported.into_iter().partition(|(resource, bits)| access.is_allowed(resource.as_ref(), *bits));
            allowed.extend(granted.iter().map(|(resource, _)| resource.clone()));
            let mut entries = cache.entries();
            if entries.len() + unknown.len() > MAX_CACHED_TOPICS {
                entries.clear();
            }
            let kept = granted.into_iter().chain(refused).take(MAX_CACHED_TOPICS);
            entries.extend(kept.map(|(resource, bits)| (resource, (bits, Instant::now()))));
        }
        Ok(resources.iter().map(|resource| allowed.contains(resource)).collect())
    }
}

/// Requests the authorized operations on the caller's own connection.
async fn ask_brokers(
    caller: &Caller,
    resources: &BTreeSet<Resource>,
) -> Result<Vec<(Resource, i32)>, odradek_client::Error> {
    let mut client = caller.client().await?;
    match request_operations(&mut client, resources).await {
        Err(error) if error.is_retriable() => {
            client.reconnect_within(REQUEST_TIMEOUT).await?;
            request_operations(&mut client, resources).await
        }
        outcome => outcome,
    }
}

async fn request_operations(
    client: &mut odradek_client::Client,
    resources: &BTreeSet<Resource>,
) -> Result<Vec<(Resource, i32)>, odradek_client::Error> {
    let mut reported = Vec::new();
    if resources.contains(&None) {
        reported.push((None, within(REQUEST_TIMEOUT, "DescribeCluster", client.cluster_operations()).await?));
    }
    let topics: Vec<TopicName> = resources.iter().flatten().cloned().collect();
    for topics in topics.chunks(MAX_REQUEST_TOPICS) {
        let operations = within(REQUEST_TIMEOUT, "Metadata", client.operations_of_topics(topics)).await?;
        reported.extend(
            topics.iter().map(|topic| (Some(topic.clone()), operations.get(topic.as_str()).copied().unwrap_or(0))),
        );
    }
    Ok(reported)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_belongs_to_a_topic_or_to_the_cluster() {
        for (subject, topic) in [
            ("orders-value", Some("orders")),
            (":.other:orders-key", Some("orders")),
            ("orders-key-value", Some("orders-key")),
            ("shop.Order", Some("shop.Order")),
            ("shop/money.proto", Some("shop_money.proto")),
            ("-value", None),
            (":.other:", None),
        ] {
            assert_eq!(resource_of(&Subject::parse(subject).unwrap()).as_deref(), topic, "{subject}");
        }
    }

    #[test]
    fn operations_that_a_broker_does_not_report_are_refused() {
        assert!(!Access::Read.is_allowed(None, i32::MIN));
    }
}
