// SPDX-License-Identifier: Apache-2.0
//! Errors of the client. Each names the object that the request was about.

use std::{fmt, io};

use odradek_model::{TopicName, TopicPartition};
use odradek_wire::client::ClientError;
use odradek_wire::{ApiKey, ErrorCode};
use thiserror::Error;

use crate::security_failure::SecurityFailure;

/// What a request was about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The whole cluster.
    Cluster,
    Topic(TopicName),
    Partition(TopicPartition),
    /// A consumer group.
    Group(String),
    /// A transactional id.
    Transaction(String),
    /// A user with SCRAM credentials.
    User(String),
    Broker(i32),
}

impl fmt::Display for Subject {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster => formatter.write_str("cluster"),
            Self::Topic(topic) => write!(formatter, "topic {topic}"),
            Self::Partition(partition) => write!(formatter, "partition {partition}"),
            Self::Group(group) => write!(formatter, "group {group}"),
            Self::Transaction(id) => write!(formatter, "transactional id {id}"),
            Self::User(user) => write!(formatter, "user {user}"),
            Self::Broker(broker) => write!(formatter, "broker {broker}"),
        }
    }
}

/// Why a request failed.
#[derive(Debug, Error)]
pub enum Error {
    /// The connection failed, or the broker did not respond in time.
    #[error("cannot reach broker {address}: {cause}")]
    Unreachable {
        /// Address of the broker.
        address: String,
        cause: ClientError,
    },
    /// TLS or the login has failed.
    #[error("cannot connect to broker {address}: {failure}")]
    Security {
        /// Address of the broker.
        address: String,
        /// The cause, and the next step.
        failure: SecurityFailure,
    },
    /// The broker does not support a needed API, or only versions that this client does not support.
    #[error("the brokers do not support {}", api.name())]
    Unsupported { api: ApiKey },
    /// The broker returned an error.
    #[error("{subject}: {}{}", message.as_deref().map_or_default(|text| format!("{text} ")), name_of(*code))]
    Refused {
        /// What the request was about.
        subject: Subject,
        /// Kafka's error code, not 0.
        code: i16,
        /// Message of the broker, if any.
        message: Option<String>,
    },
    /// The broker returned data that this client cannot read.
    #[error("{subject}: {reason}")]
    Unreadable {
        /// What the request was about.
        subject: Subject,
        /// What is wrong.
        reason: String,
    },
}

impl Clone for Error {
    /// One failure can end the requests of many callers. The copy of an I/O error has its kind and its text.
    fn clone(&self) -> Self {
        match self {
            Self::Unreachable { address, cause } => {
                let cause = match cause {
                    ClientError::TimedOut { step, limit } => ClientError::TimedOut { step, limit: *limit },
                    ClientError::Io(cause) => io::Error::new(cause.kind(), cause.to_string()).into(),
                    other => io::Error::other(other.to_string()).into(),
                };
                Self::Unreachable { address: address.clone(), cause }
            }
            Self::Security { address, failure } => {
                Self::Security { address: address.clone(), failure: failure.clone() }
            }
            Self::Unsupported { api } => Self::Unsupported { api: *api },
            Self::Refused { subject, code, message } => {
                Self::Refused { subject: subject.clone(), code: *code, message: message.clone() }
            }
            Self::Unreadable { subject, reason } => {
                Self::Unreadable { subject: subject.clone(), reason: reason.clone() }
            }
        }
    }
}

/// Kafka's name of an error code.
fn name_of(code: i16) -> String {
    ErrorCode::from_code(code).map_or_else(|| format!("(error {code})"), |known| format!("({})", known.name()))
}

impl Error {
    /// An error that a broker returned, without a message.
    pub fn refused(subject: Subject, code: ErrorCode) -> Self {
        Self::Refused { subject, code: code.code(), message: None }
    }

    /// The error of a request that was abandoned because its broker is fenced. The request may have been executed.
    pub(crate) fn fenced(address: String) -> Self {
        let cause = io::Error::new(io::ErrorKind::ConnectionAborted, "the broker does not respond and has been fenced");
        Self::Unreachable { address, cause: cause.into() }
    }

    /// Whether the error is [`Self::fenced`], or comes from a coordinator that is still loading. A new connection to a
    /// hung broker counts too, since it can time out before the broker is fenced.
    pub(crate) fn is_failover(&self) -> bool {
        match self {
            Self::Unreachable { cause: ClientError::Io(cause), .. } => cause.kind() == io::ErrorKind::ConnectionAborted,
            Self::Unreachable { cause: ClientError::TimedOut { step: "connection", .. }, .. } => true,
            _ => self.code() == Some(ErrorCode::CoordinatorLoadInProgress),
        }
    }

    /// Kafka's error code, if a broker returned one that this client knows.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused { code, .. } => ErrorCode::from_code(*code),
            _ => None,
        }
    }

    /// Whether the same request may succeed later.
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Refused { .. } => self.code().is_some_and(ErrorCode::is_retriable),
            Self::Security { failure: SecurityFailure::NoToken(error), .. } => !error.is_permanent,
            Self::Security { .. } | Self::Unsupported { .. } | Self::Unreadable { .. } => false,
        }
    }
}

/// Returns an error unless the code of a response is 0.
pub(crate) fn check(subject: impl FnOnce() -> Subject, code: i16, message: Option<&str>) -> Result<(), Error> {
    if code == ErrorCode::None.code() {
        return Ok(());
    }
    Err(Error::Refused { subject: subject(), code, message: message.map(str::to_owned) })
}
