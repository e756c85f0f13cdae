// SPDX-License-Identifier: Apache-2.0
//! The settings and the progress of a mirror (docs/protocol/mirrors.md). Kafka has no such message. Clients get it in a tagged
//! field, for the resource type [`Mirror`](super::ConfigResourceType::Mirror). It never contains credentials.

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// One mirror.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MirrorDescription {
    pub name: Text,
    /// All zeros if the mirror was deleted, and only its topics remain.
    pub id: Uuid,
    /// The source's addresses, as `HOST:PORT`.
    pub bootstrap: Vec<Text>,
    /// Whether the connections to the source use TLS.
    pub tls: bool,
    /// `none`, `plain`, `scram-sha-256`, `scram-sha-512` or `tls`.
    pub authentication: Text,
    pub topics_include: Vec<Text>,
    pub topics_exclude: Vec<Text>,
    pub groups_include: Vec<Text>,
    pub groups_exclude: Vec<Text>,
    /// The existing topics that the mirror may continue.
    pub reuse: Vec<Text>,
    /// The limit for each broker, or -1 for none.
    #[wire(default = -1)]
    pub bytes_per_second: i64,
    pub is_paused: bool,
    /// Empty until the source has responded once.
    pub source_cluster_id: Text,
    /// Whether the active controller has collected the leaders' reports. Otherwise the description has only what the metadata
    /// stores, and the absence of a problem means nothing.
    pub has_progress: bool,
    /// The milliseconds since the *sync point*: everything that the source had committed until then is also here. -1 if there is
    /// none yet. It may be up to ten minutes too high after a change of the controller.
    #[wire(default = -1)]
    pub sync_point_age_ms: i64,
    /// The problems that concern no single topic.
    pub problems: Vec<MirrorProblem>,
    /// The topics in the order of their names, including skipped and ended ones.
    pub topics: Vec<MirroredTopicDescription>,
    /// The groups of the last copy, in the order of their names. At most 1,000 are listed, and those that were not copied come first
    /// in that limit.
    pub groups: Vec<MirroredGroupDescription>,
}

/// Something that keeps a mirror from working as it should.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MirrorProblem {
    /// One of the constants of this type.
    pub reason: Text,
    /// What has happened, and the next step. It has at most 600 bytes, and no control characters.
    pub message: Text,
    /// The partition, or -1 if the problem concerns all of them.
    #[wire(default = -1)]
    pub partition: i32,
}

impl MirrorProblem {
    /// The source does not respond, or responds with an error that may pass.
    pub const SOURCE_UNAVAILABLE: &str = "SourceUnavailable";
    /// The TLS handshake or the login has failed.
    pub const AUTHENTICATION_FAILED: &str = "AuthenticationFailed";
    /// The mirror's account lacks a permission at the source.
    pub const NOT_AUTHORIZED: &str = "NotAuthorized";
    /// The stored credentials cannot be decrypted, and have to be given again.
    pub const CREDENTIALS_NEEDED: &str = "CredentialsNeeded";
    /// The source is older than Kafka 3.1, or is this cluster itself.
    pub const SOURCE_UNSUPPORTED: &str = "SourceUnsupported";
    /// The source has another cluster id or topic id than before.
    pub const SOURCE_CHANGED: &str = "SourceChanged";
    /// The source does not list a topic. It may be deleted, or hidden by a lost permission.
    pub const NOT_LISTED: &str = "NotListed";
    /// The source has other records than those that were copied.
    pub const DIVERGED: &str = "Diverged";
    /// Compaction at the source may have removed the marker of a transaction that is open here.
    pub const MISSING_MARKER: &str = "MissingMarker";
    /// The source has returned records that cannot be copied.
    pub const INVALID_RECORDS: &str = "InvalidRecords";
    /// This cluster cannot take the records at the moment, for example because the ISR is too small.
    pub const BLOCKED: &str = "Blocked";
    /// The topic is not mirrored, for example because another topic has its name here.
    pub const SKIPPED: &str = "Skipped";
    /// The offsets of some groups could not be read or stored.
    pub const GROUPS_NOT_COPIED: &str = "GroupsNotCopied";
    /// Compaction at the source may have removed tombstones that were not copied.
    pub const MAY_MISS_DELETIONS: &str = "MayMissDeletions";
    /// The source does not show the topic's retention, so this cluster keeps all records.
    pub const RETENTION_UNKNOWN: &str = "RetentionUnknown";
    /// The source has accepted records after the promotion, which this cluster lacks.
    pub const SOURCE_WRITTEN_AFTER_PROMOTION: &str = "SourceWrittenAfterPromotion";

    /// Whether a partition has stopped permanently. It keeps its records until its topic is deleted or failed over.
    pub fn is_failure(&self) -> bool {
        [Self::SOURCE_CHANGED, Self::DIVERGED, Self::MISSING_MARKER, Self::INVALID_RECORDS].contains(&&*self.reason)
    }

    /// Whether the copying goes on in spite of the problem.
    pub fn is_warning(&self) -> bool {
        [Self::SKIPPED, Self::MAY_MISS_DELETIONS, Self::RETENTION_UNKNOWN, Self::SOURCE_WRITTEN_AFTER_PROMOTION]
            .contains(&&*self.reason)
    }
}

/// A topic of a mirror.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MirroredTopicDescription {
    pub name: Text,
    /// One of the constants of this type.
    pub state: Text,
    pub partitions: i32,
    /// The offsets that the source had and this cluster lacked, summed over the partitions. -1 if a partition has not reported them.
    #[wire(default = -1)]
    pub lag: i64,
    /// Whether the sync point covers all partitions of this topic.
    pub is_in_sync_point: bool,
    /// What a check or a promotion is waiting for; empty otherwise.
    pub waits_for: Text,
    /// At most five problems, the failures first.
    pub problems: Vec<MirrorProblem>,
    /// After a promotion or a failover, the first leader epoch of each partition in which it was writable. OffsetForLeaderEpoch for
    /// the epoch before it returns the offset at which the copied records end.
    pub ended_epochs: Vec<i32>,
}

impl MirroredTopicDescription {
    /// Only in a dry run: the mirror would create or reuse the topic.
    pub const PLANNED: &str = "Planned";
    /// The topic matches the patterns, but is not mirrored. A problem gives the reason.
    pub const SKIPPED: &str = "Skipped";
    /// An existing topic is compared with the source's.
    pub const CHECKING: &str = "Checking";
    /// Some partition has not caught up yet.
    pub const COPYING: &str = "Copying";
    /// Each partition has caught up at least once.
    pub const MIRRORING: &str = "Mirroring";
    /// The topic becomes writable once it is complete.
    pub const PROMOTING: &str = "Promoting";
    /// The topic is read-only but not copied, since the patterns no longer match it, or the mirror was deleted.
    pub const STOPPED: &str = "Stopped";
    /// The topic is writable, and was complete.
    pub const PROMOTED: &str = "Promoted";
    /// The topic is writable, and may lack the source's newest records.
    pub const FAILED_OVER: &str = "FailedOver";

    /// Whether clients cannot write to the topic because of the mirror.
    pub fn is_read_only(&self) -> bool {
        [Self::CHECKING, Self::COPYING, Self::MIRRORING, Self::PROMOTING, Self::STOPPED].contains(&&*self.state)
    }
}

/// A group whose offsets a mirror copies.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct MirroredGroupDescription {
    pub name: Text,
    /// Whether it is a share group, whose start offsets are copied.
    pub is_share_group: bool,
    /// The mirrored topics for which the source has offsets.
    pub topics: Vec<Text>,
    /// Why some of these offsets were not copied; empty if all were.
    pub not_copied: Text,
}
