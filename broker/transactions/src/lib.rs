// SPDX-License-Identifier: Apache-2.0
//! The transaction coordinator (KIP-98, KIP-890) as a state machine without I/O.
//!
//! One [`TransactionCoordinator`] holds the transactional ids of one partition of `__transaction_state`, which is its
//! journal. It is the [`CoordinatorMachine`](odradek_coordinator_runtime::CoordinatorMachine) that the runtime of all
//! coordinators drives. A transaction ends in three steps: the coordinator appends `PREPARE_COMMIT` or `PREPARE_ABORT`,
//! which is the decision; each partition of the transaction gets a marker; the coordinator appends `COMPLETE_COMMIT` or
//! `COMPLETE_ABORT`. Besides the duties of the runtime, the caller has these:
//!
//! 1. Add each [`SendMarkers`] with its leader epoch to the broker's [`MarkerSender`], and carry out the outputs of that.
//!    After a coordinator was unloaded, drop its markers by [`MarkerSender::retain`].
//! 2. Pass each [`MarkerOutput::Written`] to [`TransactionCoordinator::markers_written`] of the coordinator of that
//!    transactional id.
//! 3. Repeat a request whose response is [`TransactionResponse::NeedsProducerId`] with a new producer id.
//! 4. Run the read barrier of the journal for a response that is [`TransactionResponse::Unconfirmed`].
//!
//! Two more state machines connect brokers: [`VerificationSender`] asks coordinators for the partitions of a broker, and
//! [`SharedResponses`] decides when a broker responds to the markers and the verifications of another one.
//!
//! The crate must not depend on the wire protocol, tokio, clocks or randomness. Behaviour follows Kafka 4.4
//! (`TransactionCoordinator`, `TransactionMetadata`, `TransactionStateManager`, `TransactionMarkerChannelManager`).

mod coordinator;
mod error;
mod marker_sender;
mod messages;
mod metadata;
mod planted;
mod records;
mod settings;
mod shared_responses;
mod verification_sender;

pub use coordinator::{
    IdPattern, InvalidIdPattern, TransactionCoordinator, TransactionDescription, TransactionFilter, TransactionSummary,
};
pub use error::TransactionError;
pub use marker_sender::{
    MARKER_TIMEOUT_MS, MarkerOutcome, MarkerOutput, MarkerRequest, MarkerResponse, MarkerSender, PartitionLeader,
};
pub use messages::{
    AddPartitions, EndTransaction, EndedTransaction, InitProducerId, SendMarkers, TransactionEffect,
    TransactionRequest, TransactionResponse, VerifyPartitions,
};
pub use metadata::{TopicPartitions, TransactionState};
#[cfg(any(test, feature = "planted-bugs"))]
pub use planted::PlantedBug;
pub use records::RecordError;
pub use settings::TransactionSettings;
pub use shared_responses::{BegunRequest, PART_TIMEOUT_MS, Part, SharedResponses};
pub use verification_sender::{
    Answer, VERIFICATION_TIMEOUT_MS, VerificationLane, VerificationRequest, VerificationSender,
};
