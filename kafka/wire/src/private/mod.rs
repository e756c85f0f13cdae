// SPDX-License-Identifier: Apache-2.0
//! The private messages that brokers exchange in addition to Kafka's own. There is one file for each API key, and the
//! messages are encoded like Kafka's flexible versions.
//!
//! Their keys start at 10,000 and are never advertised. Brokers accept them only on the private listener, and only from
//! authenticated peers. The authentication messages themselves and the operator's ClusterStatus need no prior
//! authentication.
//!
//! **Versions**: every message has a version 0. A later version can be used once the cluster's feature level guarantees
//! that all brokers support it. Adding a tagged field needs no new version. A broker closes the connection when it
//! receives a key that it does not know, so a new key is sent only to brokers whose [`ChallengeResponse`] shows that
//! they know it.
//!
//! Must not depend on how a broker processes the messages.

mod allocate_producer_ids;
mod alter_partition;
mod alter_tiered;
mod backup_step;
mod broker_heartbeat;
mod cluster_status;
mod confirm_leadership;
mod consumer_lag;
mod controller_response_header;
mod copy_offsets;
mod describe_mirror;
mod envelope;
mod find_transactions;
mod header;
mod may_stop;
mod mirror_progress;
mod peer_auth;
mod peer_request;
mod quorum;
mod read_replica;
mod read_tiered_state;
mod register_broker;
mod share_calls;

pub use allocate_producer_ids::*;
pub use alter_partition::*;
pub use alter_tiered::*;
pub use backup_step::*;
pub use broker_heartbeat::*;
pub use cluster_status::*;
pub use confirm_leadership::*;
pub use consumer_lag::*;
pub use controller_response_header::ControllerResponseHeader;
pub use copy_offsets::*;
pub use describe_mirror::*;
pub use envelope::*;
pub use find_transactions::*;
pub use header::PrivateHeader;
pub use may_stop::*;
pub use mirror_progress::*;
pub use peer_auth::*;
pub use peer_request::PeerRequest;
pub use quorum::*;
pub use read_replica::*;
pub use read_tiered_state::*;
pub use register_broker::*;
pub use share_calls::*;

use crate::decode::DecodeError;
use crate::message::Message;

/// Lowest private API key. Kafka's keys start at 0 and go up to 93.
pub const FIRST_PRIVATE_KEY: i16 = 10_000;

/// Generates `PrivateApiKey` and the `PeerRequest` implementations from the list of keys.
macro_rules! private_apis {
    ($($name:ident = $key:literal $(as $label:literal)?, $request:ident, $response:ident;)*) => {
        /// Private API keys.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[repr(i16)]
        pub enum PrivateApiKey {
            /// API key 10000: [`QuorumMessage`], without responses.
            Quorum = FIRST_PRIVATE_KEY,
            $(
                #[doc = concat!("API key ", $key, ".")]
                $name = $key,
            )*
        }

        impl PrivateApiKey {
            /// All keys, in order.
            pub const ALL: &'static [Self] = &[Self::Quorum, $(Self::$name),*];

            /// Name of the API. It is a label of metrics, so it stays when a key is renamed.
            pub const fn name(self) -> &'static str {
                match self {
                    Self::Quorum => "Quorum",
                    $(Self::$name => [$($label,)? stringify!($name)][0],)*
                }
            }

            /// Whether this version is supported.
            pub const fn has_version(self, version: i16) -> bool {
                let (min, max) = match self {
                    Self::Quorum => (QuorumMessage::MIN_VERSION, QuorumMessage::MAX_VERSION),
                    $(Self::$name => (<$request as Message>::MIN_VERSION, <$request as Message>::MAX_VERSION),)*
                };
                version >= min && version <= max
            }

            /// Decodes `bytes` as request and as response of this key, for tests of all messages.
            ///
            /// # Errors
            /// Each result is an error unless `bytes` is exactly one such message in version 0.
            #[cfg(feature = "generate")]
            pub fn decode_both(self, bytes: &bytes::Bytes) -> [Result<(), DecodeError>; 2] {
                match self {
                    Self::Quorum => {
                        let read = QuorumMessage::decode_whole(bytes.clone(), 0).map(|_| ());
                        [read.clone(), read]
                    }
                    $(Self::$name => [
                        <$request as Message>::decode_whole(bytes.clone(), 0).map(|_| ()),
                        <$response as Message>::decode_whole(bytes.clone(), 0).map(|_| ()),
                    ],)*
                }
            }

            /// A random encoded request and response, after a check that they can be decoded.
            #[cfg(feature = "generate")]
            pub fn generate_both(self, source: &mut crate::generate::Source) -> [bytes::Bytes; 2] {
                match self {
                    Self::Quorum => {
                        [generated::<QuorumMessage>(source), generated::<QuorumMessage>(source)]
                    }
                    $(Self::$name => [generated::<$request>(source), generated::<$response>(source)],)*
                }
            }
        }

        impl TryFrom<i16> for PrivateApiKey {
            type Error = DecodeError;

            fn try_from(key: i16) -> Result<Self, DecodeError> {
                match key {
                    FIRST_PRIVATE_KEY => Ok(Self::Quorum),
                    $($key => Ok(Self::$name),)*
                    key => Err(DecodeError::UnknownApiKey { key }),
                }
            }
        }

        $(peer_request::private_request!($request, $name, $response);)*
    };
}

private_apis! {
    Challenge = 10_001, ChallengeRequest, ChallengeResponse;
    AuthenticatePeer = 10_002 as "Introduce", AuthenticatePeerRequest, AuthenticatePeerResponse;
    RegisterBroker = 10_003, RegisterBrokerRequest, RegisterBrokerResponse;
    BrokerHeartbeat = 10_004, BrokerHeartbeatRequest, BrokerHeartbeatResponse;
    AlterPartition = 10_005, AlterPartitionRequest, AlterPartitionResponse;
    AllocateProducerIds = 10_006, AllocateProducerIdsRequest, AllocateProducerIdsResponse;
    Envelope = 10_007, EnvelopeRequest, EnvelopeResponse;
    ConfirmLeadership = 10_008, ConfirmLeadershipRequest, ConfirmLeadershipResponse;
    MayStop = 10_009, MayStopRequest, MayStopResponse;
    ClusterStatus = 10_010, ClusterStatusRequest, ClusterStatusResponse;
    FindTransactions = 10_011, FindTransactionsRequest, FindTransactionsResponse;
    ConsumerLag = 10_012, ConsumerLagRequest, ConsumerLagResponse;
    ShareCalls = 10_013, ShareCallsRequest, ShareCallsResponse;
    ReadReplica = 10_014, ReadReplicaRequest, ReadReplicaResponse;
    AlterTiered = 10_015, AlterTieredRequest, AlterTieredResponse;
    ReadTieredState = 10_016, ReadTieredStateRequest, ReadTieredStateResponse;
    BackupStep = 10_017, BackupStepRequest, BackupStepResponse;
    MirrorProgress = 10_018, MirrorProgressRequest, MirrorProgressResponse;
    DescribeMirror = 10_019, DescribeMirrorRequest, DescribeMirrorResponse;
    CopyOffsets = 10_020, CopyOffsetsRequest, CopyOffsetsResponse;
}

impl PrivateApiKey {
    /// The highest key of this version.
    pub const HIGHEST: Self = Self::ALL[Self::ALL.len() - 1];

    /// The API key as a number.
    pub const fn code(self) -> i16 {
        self as i16
    }
}

/// Encodes a random message.
///
/// # Panics
/// If decoding it returns another value.
#[cfg(feature = "generate")]
fn generated<M: Message + crate::generate::Generate>(source: &mut crate::generate::Source) -> bytes::Bytes {
    let message = M::generate(source, 0);
    let bytes = message.to_bytes(0).expect("a generated message fits its version");
    assert_eq!(M::decode_whole(bytes.clone(), 0).as_ref(), Ok(&message), "{}", M::NAME);
    bytes
}
