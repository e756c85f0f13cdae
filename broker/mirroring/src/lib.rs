// SPDX-License-Identifier: Apache-2.0
//! The decisions of a mirror, which copies topics from another cluster, the *source*, at the same offsets
//! (docs/protocol/mirrors.md).
//!
//! - [`PartitionCopier`] runs on the leader of each mirrored partition. It decides what to fetch, and whether the response
//!   continues the log. Start reading there.
//! - [`topic_action`] decides what to do with a topic that the source lists.
//! - [`Progress`] combines the leaders' reports beside the active controller. It derives the sync point, and the moments at
//!   which a check, a first copy or a promotion ends.
//!
//! The crate does no I/O, and must not depend on the wire protocol, tokio or clocks. `odradek-mirroring-tasks` drives it.

mod copier;
mod fetch_plan;
mod planted;
mod problem;
mod progress;
mod source_leader;
mod source_offsets;
mod topics;

pub use copier::{CopierAction, CopyRules, LocalLog, PartitionCopier, PartitionReport};
pub use fetch_plan::{Comparison, FetchPlan, Fetched, Remaining, SourceResponse};
pub use planted::{Planted, PlantedBug};
pub use problem::{Problem, Reason};
pub use progress::{Listing, Progress, Reports, SyncPoint, TopicSummary, copied_topics};
pub use topics::{SourceTopic, TopicAction, copied_settings, topic_action};
