// SPDX-License-Identifier: Apache-2.0
//! The changes of one request, and their results. A *key* connects each change with the part of the response that is about it.
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_audit::{ChangeList, ChangeResult, Fields};
use odradek_metadata::Image;
use odradek_security::acl::ResourceType;
use odradek_wire::{ApiKey, ErrorCode};

/// The field `resource` for a type of resource in ACLs.
pub(crate) fn resource_name(resource: ResourceType) -> &'static str {
    match resource {
        ResourceType::Topic => "topic",
        ResourceType::Group => "group",
        ResourceType::Cluster => "cluster",
        ResourceType::TransactionalId => "transactionalId",
        ResourceType::DelegationToken => "delegationToken",
        ResourceType::User => "user",
    }
}

/// What a change applies to.
pub(crate) struct Resource {
    key: Arc<str>,
    fields: Fields,
}

impl Resource {
    /// A resource whose key is its name.
    pub(crate) fn new(kind: &str, name: &str) -> Self {
        Self { key: name.into(), fields: Fields::default().text("resource", kind).text("name", name) }
    }

    /// A topic, with its id if it exists.
    pub(crate) fn topic(name: &str, image: &Image) -> Self {
        let Self { key, fields } = Self::new("topic", name);
        Self {
            key,
            fields: fields.optional_text("topicId", image.topic(name).map(|topic| topic.id.to_string()).as_deref()),
        }
    }

    /// The same resource with another key.
    pub(crate) fn with_key(self, key: &impl ToString) -> Self {
        Self { key: key.to_string().into(), ..self }
    }

    /// The fields of a change of this resource. `details` may have four texts.
    pub(crate) fn change(&self, action: ApiKey, details: &Fields) -> Fields {
        Fields::default().text("action", action.name()).and(&self.fields).and(details)
    }
}

/// The changes of one request.
#[derive(Debug)]
pub(crate) struct ChangeSet {
    action: ApiKey,
    list: ChangeList,
    keys: Vec<Arc<str>>,
}

impl ChangeSet {
    pub(crate) fn new(action: ApiKey) -> Self {
        Self { action, list: ChangeList::default(), keys: Vec::new() }
    }

    /// Adds a change. `details` may have four texts.
    pub(crate) fn add(&mut self, resource: &Resource, details: &Fields) {
        if self.list.push(resource.change(self.action, details)) {
            self.keys.push(Arc::clone(&resource.key));
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(super) fn into_parts(self) -> (ChangeList, Vec<Arc<str>>) {
        (self.list, self.keys)
    }
}

/// The error codes that a response has for one key.
#[derive(Debug, Default, Clone, Copy)]
struct Codes {
    has_success: bool,
    /// The first error, unless a later one leaves the outcome open.
    error: Option<ErrorCode>,
}

impl Codes {
    fn add(&mut self, code: i16) {
        match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
            ErrorCode::None => self.has_success = true,
            code if self.error.is_none() || leaves_outcome_open(code) => self.error = Some(code),
            _ => {}
        }
    }
}

/// The results of the changes of one request.
#[derive(Debug, Default)]
pub(crate) struct Results {
    by_key: BTreeMap<String, Codes>,
    of_request: Codes,
    pub(super) effects: Vec<Fields>,
}

impl Results {
    /// Adds an error code, or 0, for the changes with this key. A key may have several, such as one for each partition.
    pub(crate) fn add(&mut self, key: &impl ToString, code: i16) {
        self.by_key.entry(key.to_string()).or_default().add(code);
    }

    /// Adds one error code for each partition of a resource.
    pub(crate) fn add_all(&mut self, key: &impl ToString, codes: impl Iterator<Item = i16>) {
        let all = self.by_key.entry(key.to_string()).or_default();
        codes.for_each(|code| all.add(code));
    }

    /// Sets the error code of the whole request, which applies to the keys without a code of their own.
    pub(crate) fn set_default(&mut self, code: i16) {
        self.of_request.add(code);
    }

    /// Adds a successful change that only the response names.
    pub(crate) fn add_effect(&mut self, change: Fields) {
        self.effects.push(change);
    }

    pub(super) fn of(&self, key: &str) -> ChangeResult {
        let own = self.by_key.get(key).filter(|codes| codes.has_success || codes.error.is_some());
        let Codes { has_success, error } = *own.unwrap_or(&self.of_request);
        match error {
            None if has_success => ChangeResult::Ok,
            None => ChangeResult::Unknown(None),
            Some(code) if leaves_outcome_open(code) => ChangeResult::Unknown(Some(code.name())),
            Some(code) if has_success => ChangeResult::Partial(code.name()),
            Some(code) => ChangeResult::Failed(code.name()),
        }
    }
}

/// Whether a change with this error may have happened. A controller, coordinator or leader that loses its role may already have
/// written the change, which its successor then commits.
fn leaves_outcome_open(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::RequestTimedOut
            | ErrorCode::UnknownServerError
            | ErrorCode::NotController
            | ErrorCode::NotCoordinator
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotLeaderOrFollower
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::KafkaStorageError
    )
}
