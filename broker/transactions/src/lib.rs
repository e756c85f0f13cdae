// SPDX-License-Identifier: Apache-2.0
//! The transaction coordinator (KIP-98, KIP-890) as a state machine without I/O.
//!
//! One [`TransactionCoordinator`] holds the transactional ids that belong to one partition of `__transaction_state`.
//! That partition is the coordinator's log, which the code calls its *journal*. The type implements
//! [`CoordinatorMachine`](odradek_coordinator::CoordinatorMachine), so the runtime that all coordinators share
//! can drive it. Start reading at `messages.rs`, and then `coordinator.rs`.
//!
//! A transaction ends in three steps. First the coordinator appends `PREPARE_COMMIT` or `PREPARE_ABORT`, which decides
//! the outcome. Then a marker is written to each partition of the transaction. Finally the coordinator appends
//! `COMPLETE_COMMIT` or `COMPLETE_ABORT`.
//!
//! In addition to the duties that the runtime lists, the caller must do the following:
//!
//! 1. Add each [`SendMarkers`], with its leader epoch, to the broker's [`MarkerSender`], and carry out the sender's
//!    outputs. After unloading a coordinator, drop its markers with [`MarkerSender::retain`].
//! 2. Pass each [`MarkerOutput::Written`] to [`TransactionCoordinator::markers_written`] on the coordinator of that
//!    transactional id.
//! 3. If the response to a request is [`TransactionResponse::NeedsProducerId`], repeat the request with a new producer
//!    id.
//! 4. If a response is [`TransactionResponse::Unconfirmed`], run the read barrier of the coordinator's log, which
//!    confirms that no other broker has replaced the coordinator.
//!
//! Two more state machines handle requests between brokers. [`VerificationSender`] asks coordinators whether
//! transactions include this broker's partitions. [`SharedResponses`] decides when a broker responds to another
//! broker's markers and verifications.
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
    HoldState, IdPattern, InvalidIdPattern, TransactionCoordinator, TransactionDescription, TransactionFilter,
    TransactionSummary,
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
pub use planted::PlantedBug;
pub use records::RecordError;
pub use settings::TransactionSettings;
pub use shared_responses::{BegunRequest, PART_TIMEOUT_MS, Part, SharedResponses};
pub use verification_sender::{
    Answer, VERIFICATION_TIMEOUT_MS, VerificationLane, VerificationRequest, VerificationSender,
};
