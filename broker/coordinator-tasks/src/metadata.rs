// SPDX-License-Identifier: Apache-2.0
//! The metadata as coordinators read it.
use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_coordinator::{ClusterMetadata, TopicMirror};
use odradek_metadata::setting_values::BrokerLayers;
use odradek_metadata::{Image, MirrorState};
use odradek_model::{BrokerId, GROUP_SETTINGS, Offset, RETENTION_PAUSED, TopicId};

/// Coordinators keep their image, and with it the old state of each partition that has changed since. After the start of a
/// whole cluster that is a copy of all partitions without their leaders. Below this number it takes less than a megabyte.
const MANY_LEADERLESS_PARTITIONS: usize = 1_000;

/// The arguments of [`odradek_coordinator::CoordinatorMachine::set_metadata`].
#[derive(Debug)]
pub struct MetadataChange {
    pub metadata: Arc<dyn ClusterMetadata>,
    /// The topics that were created, deleted or got partitions.
    pub topics: Vec<Arc<str>>,
}

impl MetadataChange {
    /// `None` if the coordinators of `broker` would read the same from both images, as after a change of leaders or ISRs.
    /// The exception is an election while many partitions lack a leader, after which the old image is worth freeing.
    pub fn between(before: &Image, after: &Arc<Image>, broker: BrokerId) -> Option<Self> {
        let changed = after.topics_changed_since(before);
        let have_mirrors_changed = changed.iter().any(|id| topic_mirror(before, *id) != topic_mirror(after, *id));
        let changed = changed.into_iter().filter_map(|id| match (before.topic_by_id(id), after.topic_by_id(id)) {
            (Some(old), Some(new)) if old.partitions.len() == new.partitions.len() => None,
            (old, new) => Some(new.or(old)?.name.as_str().into()),
        });
        let topics: Vec<_> = changed.collect();
        let group_defaults = dynamic_group_defaults(after, broker);
        let is_retention_paused = has_paused_retention(after, broker);
        let restore_stage = |image: &Image| image.cluster_restore().map(|restore| restore.stage);
        let leaderless = before.leaderless_count();
        let frees_memory = leaderless >= MANY_LEADERLESS_PARTITIONS && after.leaderless_count() < leaderless;
        let is_changed = !topics.is_empty()
            || have_mirrors_changed
            || frees_memory
            || restore_stage(before) != restore_stage(after)
            || after.group_settings_changed_since(before)
            || group_defaults != dynamic_group_defaults(before, broker)
            || is_retention_paused != has_paused_retention(before, broker);
        is_changed.then(|| Self {
            metadata: Arc::new(ImageMetadata { image: Arc::clone(after), group_defaults, is_retention_paused }),
            topics,
        })
    }
}

fn topic_mirror(image: &Image, id: TopicId) -> Option<TopicMirror<'_>> {
    let mirror = image.topic_by_id(id)?.mirror.as_ref().filter(|mirror| mirror.state.is_read_only())?;
    Some(TopicMirror {
        id: mirror.mirror_id,
        source_cluster_id: &mirror.source_cluster_id,
        is_copying: matches!(mirror.state, MirrorState::Copying | MirrorState::Mirroring | MirrorState::Promoting),
    })
}

/// The defaults for groups among the dynamic settings of a broker, by the names of the group settings.
fn dynamic_group_defaults(image: &Image, broker: BrokerId) -> BTreeMap<&'static str, String> {
    let without_file = BTreeMap::new();
    let layers = BrokerLayers::new(image, broker, &without_file);
    let dynamic = GROUP_SETTINGS.iter().filter(|setting| setting.default.dynamic.is_some());
    dynamic.filter_map(|setting| Some((setting.name, layers.get(setting.default.name)?.to_owned()))).collect()
}

fn has_paused_retention(image: &Image, broker: BrokerId) -> bool {
    let without_file = BTreeMap::new();
    let value = BrokerLayers::new(image, broker, &without_file).get(RETENTION_PAUSED);
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

#[derive(Debug)]
struct ImageMetadata {
    image: Arc<Image>,
    group_defaults: BTreeMap<&'static str, String>,
    is_retention_paused: bool,
}

impl ClusterMetadata for ImageMetadata {
    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.image.topic(name).map(|topic| (topic.id, topic.partitions.len() as i32))
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        self.image.topic_by_id(id).map(|topic| topic.name.as_str())
    }

    fn topic_names<'a>(&'a self, after: &'a str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        Box::new(self.image.topic_names_after(after))
    }

    fn group_config(&self, group: &str, name: &str) -> Option<&str> {
        let own = self.image.group_settings(group).and_then(|settings| settings.get(name));
        own.or_else(|| self.group_defaults.get(name)).map(String::as_str)
    }

    fn topic_mirror(&self, id: TopicId) -> Option<TopicMirror<'_>> {
        topic_mirror(&self.image, id)
    }

    fn is_restoring(&self) -> bool {
        self.image.is_restoring()
    }

    fn is_retention_paused(&self) -> bool {
        self.is_retention_paused
    }

    fn restored_offsets_retention_ms(&self) -> Option<i64> {
        self.image.restored_offsets_retention_minutes().map(|minutes| minutes.saturating_mul(60_000))
    }

    fn restored_end(&self, topic: &str, partition: i32) -> Offset {
        self.image.topic(topic).and_then(|topic| topic.bucket_state(partition)).map_or(0, |state| state.tiered_end())
    }
}
