// SPDX-License-Identifier: Apache-2.0
//! The most expensive requests of each API: as many names or partitions as a frame can have, repetitions of what the
//! account may see, batches that decompress to much more than their size, and lists that stand for everything.
//!
//! The `match` in [`contents`] covers all APIs, so a new one does not compile until it has its contents.

mod administration;
mod frame_space;
mod groups;
mod records;
mod share_groups;
mod transactions;

use crate::accounts::PUBLIC_TOPIC;
use crate::cluster::PUBLIC_PARTITIONS;
use anyhow::Result;
use frame_space::{Element, FrameSpace};
pub(crate) use groups::streams_join;
use odradek_wire::{AnyRequest, ApiKey, Encoder, RequestHeader, Text};

/// `socket.request.max.bytes`.
const LARGEST_FRAME: usize = 100 << 20;
/// Many more of these fit into the time of a measurement.
const MEDIUM_FRAME: usize = 1 << 20;
/// Smaller frames are sent several at a time, up to this size.
const SMALL_FRAMES: usize = 64 << 10;

/// A kind of request.
pub(crate) struct Content {
    name: &'static str,
    version: i16,
    /// Whether the request fills a frame of any size.
    is_sized: bool,
    build: Box<dyn Fn(&FrameSpace) -> AnyRequest>,
}

/// An encoded request, or several short ones.
pub(crate) struct EncodedRequests {
    pub(crate) bytes: Vec<u8>,
    pub(crate) count: usize,
}

/// The most expensive contents of an API. Each request gets a connection of its own, and a content that fills a frame is
/// sent in two sizes.
fn contents(key: ApiKey) -> Vec<Content> {
    match key {
        ApiKey::Produce => records::produce(),
        ApiKey::Fetch => records::fetch(),
        ApiKey::ListOffsets => records::list_offsets(),
        ApiKey::Metadata => records::metadata(),
        ApiKey::OffsetCommit => groups::offset_commit(),
        ApiKey::OffsetFetch => groups::offset_fetch(),
        ApiKey::FindCoordinator => groups::find_coordinator(),
        ApiKey::JoinGroup => groups::join_group(),
        ApiKey::Heartbeat => groups::heartbeat(),
        ApiKey::LeaveGroup => groups::leave_group(),
        ApiKey::SyncGroup => groups::sync_group(),
        ApiKey::DescribeGroups => groups::describe_groups(),
        ApiKey::ListGroups => groups::list_groups(),
        ApiKey::SaslHandshake => administration::sasl_handshake(),
        ApiKey::ApiVersions => administration::api_versions(),
        ApiKey::CreateTopics => administration::create_topics(),
        ApiKey::DeleteTopics => administration::delete_topics(),
        ApiKey::DeleteRecords => records::delete_records(),
        ApiKey::InitProducerId => records::init_producer_id(),
        ApiKey::OffsetForLeaderEpoch => records::offset_for_leader_epoch(),
        ApiKey::DescribeAcls => administration::describe_acls(),
        ApiKey::CreateAcls => administration::create_acls(),
        ApiKey::DeleteAcls => administration::delete_acls(),
        ApiKey::DescribeConfigs => administration::describe_configs(),
        ApiKey::AlterConfigs => administration::alter_configs(),
        ApiKey::AlterReplicaLogDirs => administration::alter_replica_log_dirs(),
        ApiKey::DescribeLogDirs => administration::describe_log_dirs(),
        ApiKey::SaslAuthenticate => administration::sasl_authenticate(),
        ApiKey::CreatePartitions => administration::create_partitions(),
        ApiKey::DeleteGroups => groups::delete_groups(),
        ApiKey::ElectLeaders => administration::elect_leaders(),
        ApiKey::IncrementalAlterConfigs => administration::incremental_alter_configs(),
        ApiKey::AlterPartitionReassignments => administration::alter_partition_reassignments(),
        ApiKey::ListPartitionReassignments => administration::list_partition_reassignments(),
        ApiKey::OffsetDelete => groups::offset_delete(),
        ApiKey::DescribeClientQuotas => administration::describe_client_quotas(),
        ApiKey::AlterClientQuotas => administration::alter_client_quotas(),
        ApiKey::DescribeUserScramCredentials => administration::describe_user_scram_credentials(),
        ApiKey::AlterUserScramCredentials => administration::alter_user_scram_credentials(),
        ApiKey::DescribeQuorum => administration::describe_quorum(),
        ApiKey::UpdateFeatures => administration::update_features(),
        ApiKey::DescribeCluster => administration::describe_cluster(),
        ApiKey::UnregisterBroker => administration::unregister_broker(),
        ApiKey::ConsumerGroupHeartbeat => groups::consumer_group_heartbeat(),
        ApiKey::ConsumerGroupDescribe => groups::consumer_group_describe(),
        ApiKey::GetTelemetrySubscriptions => administration::get_telemetry_subscriptions(),
        ApiKey::PushTelemetry => administration::push_telemetry(),
        ApiKey::ListConfigResources => administration::list_config_resources(),
        ApiKey::DescribeTopicPartitions => records::describe_topic_partitions(),
        ApiKey::ShareGroupHeartbeat => share_groups::heartbeat(),
        ApiKey::ShareGroupDescribe => share_groups::describe(),
        ApiKey::ShareFetch => share_groups::fetch(),
        ApiKey::ShareAcknowledge => share_groups::acknowledge(),
        ApiKey::DescribeShareGroupOffsets => share_groups::describe_offsets(),
        ApiKey::AlterShareGroupOffsets => share_groups::alter_offsets(),
        ApiKey::DeleteShareGroupOffsets => share_groups::delete_offsets(),
        ApiKey::StreamsGroupHeartbeat => groups::streams_group_heartbeat(),
        ApiKey::StreamsGroupDescribe => groups::streams_group_describe(),
        ApiKey::AddPartitionsToTxn => transactions::add_partitions_to_txn(),
        ApiKey::AddOffsetsToTxn => transactions::add_offsets_to_txn(),
        ApiKey::EndTxn => transactions::end_txn(),
        ApiKey::WriteTxnMarkers => transactions::write_txn_markers(),
        ApiKey::TxnOffsetCommit => transactions::txn_offset_commit(),
        ApiKey::DescribeProducers => transactions::describe_producers(),
        ApiKey::DescribeTransactions => transactions::describe_transactions(),
        ApiKey::ListTransactions => transactions::list_transactions(),
    }
}

/// The names of the requests of an API.
pub(crate) fn request_names(key: ApiKey) -> Vec<String> {
    contents(key).iter().flat_map(|content| content.sizes().iter().map(|(size, _)| content.name_with(size))).collect()
}

/// The most expensive requests of an API, ready to be sent: all, or the one with this name.
///
/// # Errors
/// The version of a content does not have one of its fields.
pub(crate) fn encoded_requests(key: ApiKey, only: Option<&str>) -> Result<Vec<EncodedRequests>> {
    let mut all = Vec::new();
    for content in contents(key) {
        let sizes = content.sizes().iter().filter(|(size, _)| only.is_none_or(|only| content.name_with(size) == only));
        for (_, bytes) in sizes {
            let frame = content.frame(key, *bytes)?;
            let count = (SMALL_FRAMES / frame.len()).max(1);
            all.push(EncodedRequests { bytes: frame.repeat(count), count });
        }
    }
    Ok(all)
}

impl Content {
    /// The sizes in which the request is sent, with their names.
    fn sizes(&self) -> &'static [(&'static str, usize)] {
        if self.is_sized { &[("medium", MEDIUM_FRAME), ("large", LARGEST_FRAME)] } else { &[("short", SMALL_FRAMES)] }
    }

    fn name_with(&self, size: &str) -> String {
        format!("{}, {size}", self.name)
    }

    /// The request with its size, in at most `size` bytes.
    fn frame(&self, key: ApiKey, size: usize) -> Result<Vec<u8>> {
        let request = (self.build)(&FrameSpace::new(key, self.version, size));
        let client_id = Some(Text::from_static("attacker"));
        let header = RequestHeader { key, version: self.version, correlation_id: 1, client_id, via: None };
        let mut encoder = Encoder::framed();
        header.encode(&mut encoder)?;
        request.encode(&mut encoder, self.version)?;
        Ok(encoder.finish()?.concat())
    }
}

/// A request that fills a frame.
fn sized<R: Into<AnyRequest> + 'static>(name: &'static str, version: i16, build: fn(&FrameSpace) -> R) -> Content {
    Content { name, version, is_sized: true, build: Box::new(move |space| build(space).into()) }
}

/// A short request.
fn short<R: Into<AnyRequest> + 'static>(name: &'static str, version: i16, build: fn() -> R) -> Content {
    Content { name, version, is_sized: false, build: Box::new(move |_| build().into()) }
}

fn public_topic() -> Text {
    Text::from_static(PUBLIC_TOPIC)
}

/// The partitions of [`PUBLIC_TOPIC`], again and again.
fn public_partition(element: Element) -> i32 {
    (element.number % PUBLIC_PARTITIONS as usize) as i32
}

#[cfg(test)]
mod tests {
    use super::*;
    use odradek_wire::Decoder;

    /// A request that the decoder refuses would cost the broker almost nothing.
    #[test]
    fn brokers_decode_all_contents() {
        for &key in ApiKey::ALL {
            let contents = contents(key);
            assert!(!contents.is_empty(), "{}", key.name());
            for content in contents {
                for size in [SMALL_FRAMES, MEDIUM_FRAME] {
                    let what = format!("{}, {}, {size} bytes", key.name(), content.name);
                    let frame = content.frame(key, size).unwrap_or_else(|error| panic!("{what}: {error}"));
                    assert!(frame.len() <= size + 4, "{what}: {} bytes", frame.len());
                    let mut decoder = Decoder::new(frame[4..].to_vec().into());
                    RequestHeader::decode(&mut decoder).unwrap();
                    let decoded = AnyRequest::decode(&mut decoder, key, content.version);
                    assert_eq!(decoded.map(drop), Ok(()), "{what}");
                    assert_eq!(decoder.finish(), Ok(()), "{what}");
                }
            }
        }
    }

    #[test]
    fn large_frames_have_a_million_elements() {
        for (content, distinct) in [(1, 1_000_000), (2, 1)] {
            let content = &contents(ApiKey::Metadata)[content];
            let frame = content.frame(ApiKey::Metadata, LARGEST_FRAME).unwrap();
            let mut decoder = Decoder::new(frame[4..].to_vec().into());
            RequestHeader::decode(&mut decoder).unwrap();
            let decoded = AnyRequest::decode(&mut decoder, ApiKey::Metadata, content.version);
            let Ok(AnyRequest::Metadata(request)) = decoded else { panic!("{}: {:?}", content.name, decoded.err()) };
            let mut names: Vec<_> = request.topics.into_iter().flatten().filter_map(|topic| topic.name).collect();
            assert!(names.len() > 1_000_000, "{}: {} names", content.name, names.len());
            names.sort_unstable();
            names.dedup();
            assert!(names.len() >= distinct, "{}: {} distinct names", content.name, names.len());
        }
    }
}
