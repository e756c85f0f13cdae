// SPDX-License-Identifier: Apache-2.0
//! Types that identify the members of the metadata quorum, the ends of their logs, and the controller epochs that they
//! have promised (docs/protocol/coordination.md).
//!
//! Must not depend on how a controller is elected.

use std::fmt;
use std::str::FromStr;

use thiserror::Error;

use crate::{BrokerId, ControllerEpoch, DirectoryId, Offset};

/// One process of a broker: `<broker id>/<incarnation>`, the `holderIdentity` of the controller Lease.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct BrokerIncarnation {
    /// The broker.
    pub broker_id: BrokerId,
    /// Random for each start of the process; 1 to 64 characters without `/` and white space.
    pub incarnation: String,
}

/// A voter of the metadata quorum: `<broker id>:<directory id>`, as in KIP-853. A broker with a new data folder is
/// another voter.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Voter {
    /// The broker.
    pub broker_id: BrokerId,
    /// Its data folder.
    pub directory_id: DirectoryId,
}

/// The highest controller epoch that a broker has promised, and the candidate or controller it was promised to. The
/// default, epoch 0 without a holder, precedes all promises.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Promise {
    /// The controller epoch.
    pub epoch: ControllerEpoch,
    /// The only process that may lead this epoch; `None` if only the epoch is known.
    pub holder: Option<BrokerIncarnation>,
}

/// Epoch of the last record and log end offset, compared in this order (Kafka's `OffsetAndEpoch`).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct LogPosition {
    /// The controller epoch of the last record, 0 for an empty log.
    pub epoch: ControllerEpoch,
    /// The offset after the last record.
    pub end: Offset,
}

/// What a broker does when another one connects to it, after an earlier connection was refused or reset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ProbeOutcome {
    /// It refuses the connection, or its machine cannot be reached: the process has ended, or is cut off.
    Unreachable,
    /// Its kernel accepts the connection, but the process does not respond in time: it is paused or slow. Only the
    /// session timeout tells whether it still works.
    Silent,
    /// The process responds.
    Alive,
}

/// A text that identifies no broker process or no voter.
#[derive(Debug, Error, Clone, PartialEq, Eq)]
#[error("{text:?} is not of the form {form}")]
pub struct QuorumIdentityError {
    text: String,
    form: &'static str,
}

impl fmt::Display for BrokerIncarnation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.broker_id, self.incarnation)
    }
}

impl FromStr for BrokerIncarnation {
    type Err = QuorumIdentityError;

    fn from_str(text: &str) -> Result<Self, QuorumIdentityError> {
        let error =
            || QuorumIdentityError { text: text.chars().take(100).collect(), form: "<broker id>/<incarnation>" };
        let (id, incarnation) = text.split_once('/').ok_or_else(error)?;
        let id: i32 = id.parse().map_err(|_| error())?;
        let is_allowed = |c: char| !c.is_whitespace() && !c.is_control() && c != '/';
        if id < 0 || incarnation.is_empty() || incarnation.len() > 64 || !incarnation.chars().all(is_allowed) {
            return Err(error());
        }
        Ok(Self { broker_id: BrokerId(id), incarnation: incarnation.to_owned() })
    }
}

impl fmt::Display for Voter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.broker_id, self.directory_id)
    }
}

impl FromStr for Voter {
    type Err = QuorumIdentityError;

    fn from_str(text: &str) -> Result<Self, QuorumIdentityError> {
        let error =
            || QuorumIdentityError { text: text.chars().take(100).collect(), form: "<broker id>:<directory id>" };
        let (id, directory) = text.split_once(':').ok_or_else(error)?;
        let id: i32 = id.parse().map_err(|_| error())?;
        let directory_id = directory.parse().map_err(|()| error())?;
        if id < 0 { Err(error()) } else { Ok(Self { broker_id: BrokerId(id), directory_id }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identities_are_parsed_from_their_own_text_only() {
        let holder = BrokerIncarnation { broker_id: BrokerId(3), incarnation: "a-b".into() };
        assert_eq!(holder.to_string(), "3/a-b");
        assert_eq!("3/a-b".parse(), Ok(holder));
        for bad in ["", "3", "3/", "-1/a", "x/a", "3/a/b", "3/a b", &format!("3/{}", "x".repeat(65))] {
            assert!(bad.parse::<BrokerIncarnation>().is_err(), "{bad}");
        }
        let voter = Voter { broker_id: BrokerId(3), directory_id: DirectoryId(uuid::Uuid::from_bytes([7; 16])) };
        assert_eq!(voter.to_string().parse(), Ok(voter));
        for bad in ["", "3", "3:x", "-1:BwcHBwcHBwcHBwcHBwcHBw", "BwcHBwcHBwcHBwcHBwcHBw"] {
            assert!(bad.parse::<Voter>().is_err(), "{bad}");
        }
    }
}
