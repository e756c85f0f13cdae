// SPDX-License-Identifier: Apache-2.0
//! Why an operation failed, and what to do next.

use odradek_client::{Error as ClientError, Subject};
use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::client::ClientError as ConnectionError;
use odradek_wire::frame::FrameError;
use odradek_wire::{ApiKey, ErrorCode};
use thiserror::Error;

/// Why an operation failed. The text is for users, and names the next step where there is one.
#[derive(Debug, Error)]
pub enum Error {
    /// A request to the cluster failed.
    #[error("{}", explain(.0))]
    Client(ClientError),
    /// The input is wrong; nothing was changed.
    #[error("{message}")]
    Invalid {
        /// The field of the request, as in its JSON.
        field: &'static str,
        /// What is wrong.
        message: String,
    },
    /// The state of the object does not allow the operation; nothing was changed unless the text says so.
    #[error("{0}")]
    Conflict(String),
    /// A filter needs a schema that cannot be looked up now. The same operation may succeed later.
    #[error("stopped at offset {offset} of {partition}: {reason}; try again")]
    SchemaUnavailable { partition: TopicPartition, offset: Offset, reason: String },
}

// Not derived: as a source, the client's text would be printed a second time.
impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl Error {
    /// An [`Error::Invalid`].
    pub fn invalid(field: &'static str, message: impl std::fmt::Display) -> Self {
        Self::Invalid { field, message: message.to_string() }
    }

    /// Kafka's error code, if a broker returned one.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Client(error) => error.code(),
            Self::Invalid { .. } | Self::Conflict(_) | Self::SchemaUnavailable { .. } => None,
        }
    }

    /// Whether the ACLs do not allow the account the operation.
    pub fn is_denied(&self) -> bool {
        self.code().is_some_and(is_denial)
    }

    /// Whether the topic, partition, group, transactional id, user or broker does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(
            self.code(),
            Some(
                ErrorCode::UnknownTopicOrPartition
                    | ErrorCode::GroupIdNotFound
                    | ErrorCode::TransactionalIdNotFound
                    | ErrorCode::ResourceNotFound
                    | ErrorCode::BrokerNotAvailable
            )
        )
    }

    /// Whether the cluster lacks the API, the feature or, for ACLs, an authorizer.
    pub fn is_unsupported(&self) -> bool {
        matches!(self, Self::Client(ClientError::Unsupported { .. }))
            || matches!(self.code(), Some(ErrorCode::SecurityDisabled | ErrorCode::UnsupportedVersion))
    }
}

/// Turns an error code other than 0 into an error.
pub(crate) fn check_code(subject: Subject, code: i16, message: Option<&str>) -> Result<(), Error> {
    if code == ErrorCode::None.code() {
        return Ok(());
    }
    Err(ClientError::Refused { subject, code, message: message.map(Into::into) }.into())
}

fn is_denial(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::TopicAuthorizationFailed
            | ErrorCode::GroupAuthorizationFailed
            | ErrorCode::ClusterAuthorizationFailed
            | ErrorCode::TransactionalIdAuthorizationFailed
    )
}

/// Checks the name of a topic.
///
/// # Errors
/// Fails if the text is not a valid topic name. The error refers to the field `topic`.
pub fn topic_name(text: &str) -> Result<TopicName, Error> {
    TopicName::new(text).map_err(|error| Error::invalid("topic", error))
}

/// Explains errors that users can do something about. Others have the text of the broker.
pub fn explain(error: &ClientError) -> String {
    if let ClientError::Unreachable { address, cause: ConnectionError::Frame(FrameError::TooLarge { size, .. }) } =
        error
        && size.to_be_bytes().ends_with(b"HTTP")
    {
        return format!(
            "{address} is an HTTP server; --bootstrap-server needs the Kafka port of a broker, usually 9092"
        );
    }
    if let ClientError::Unreachable { .. } = error {
        return format!("{error}; choose another broker with --bootstrap-server, or start one with `odradek dev`");
    }
    if let ClientError::Security { failure, .. } = error {
        return format!("{error}; {}", failure.next_step());
    }
    if let ClientError::Unsupported { api: ApiKey::ShareGroupHeartbeat } = error {
        return format!("{error}; queues need Odradek, or Kafka 4.2 or later");
    }
    let ClientError::Refused { subject, .. } = error else { return error.to_string() };
    match (subject, error.code()) {
        (Subject::Topic(topic), Some(ErrorCode::UnknownTopicOrPartition)) => format!(
            "topic {topic} does not exist; `odradek topic list` lists the topics, `odradek topic create {topic}` creates it"
        ),
        (Subject::Partition(partition), Some(ErrorCode::UnknownTopicOrPartition)) => {
            let topic = &partition.topic;
            format!("partition {partition} does not exist; `odradek topic describe {topic}` lists the partitions")
        }
        (Subject::Topic(topic), Some(ErrorCode::TopicAlreadyExists)) => {
            format!("topic {topic} exists already; `odradek topic alter {topic}` changes it")
        }
        (Subject::Partition(partition), Some(ErrorCode::LeaderNotAvailable)) => {
            let topic = &partition.topic;
            format!(
                "partition {partition} has no leader; `odradek topic describe {topic}` shows the brokers that it needs"
            )
        }
        (Subject::Partition(partition), Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)) => format!(
            "a record is too large for topic {0}; `odradek topic alter {0} --set max.message.bytes=N` allows larger ones",
            partition.topic
        ),
        (Subject::Partition(_), Some(ErrorCode::KafkaStorageError)) => {
            format!("{error}; `odradek health` shows the problems of volumes and of tiered storage")
        }
        (Subject::Group(group), Some(ErrorCode::GroupIdNotFound)) => {
            format!("group {group} does not exist; `odradek group list` lists the groups")
        }
        (Subject::Group(group), Some(ErrorCode::NonEmptyGroup | ErrorCode::UnknownMemberId)) => {
            format!("group {group} is in use; stop its members first, `odradek group describe {group}` lists them")
        }
        (Subject::Group(group), Some(ErrorCode::InconsistentGroupProtocol)) => format!(
            "the members of group {group} do not support the range assignor of this command; choose another --group"
        ),
        (Subject::Transaction(id), Some(ErrorCode::TransactionalIdNotFound)) => {
            format!("transactional id {id} does not exist; `odradek transaction list` lists them")
        }
        (Subject::User(user), Some(ErrorCode::ResourceNotFound)) => {
            format!("user {user} does not exist; `odradek user list` lists the users")
        }
        (Subject::Broker(broker), Some(ErrorCode::BrokerNotAvailable)) => {
            format!("broker {broker} is not running, or does not exist; `odradek broker list` lists the brokers")
        }
        (Subject::Partition(partition), Some(ErrorCode::NoReassignmentInProgress)) => {
            format!("no replica of partition {partition} is being moved; `odradek topic move list` lists the moves")
        }
        (_, Some(ErrorCode::SecurityDisabled)) => {
            "the cluster has no ACLs, since its brokers have no authorizer; all clients have full access".to_owned()
        }
        // Without the broker's message, which in Kafka can be a dump of the request.
        (_, Some(code)) if is_denial(code) => format!(
            "{subject}: the ACLs do not allow this account the request ({}); an administrator can allow it with \
             `odradek acl create`",
            code.name()
        ),
        _ => error.to_string(),
    }
}
