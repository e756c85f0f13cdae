// SPDX-License-Identifier: Apache-2.0
//! The metadata as coordinators read it.
use std::sync::Arc;

use odradek_coordinator::ClusterMetadata;
use odradek_metadata::Image;
use odradek_model::TopicId;

/// The arguments of [`odradek_coordinator::CoordinatorMachine::set_metadata`].
#[derive(Debug)]
pub struct MetadataChange {
    pub metadata: Arc<dyn ClusterMetadata>,
    /// The topics that were created, deleted or got partitions.
    pub topics: Vec<Arc<str>>,
}

impl MetadataChange {
    /// `None` if coordinators would read the same from both images, as after a change of leaders or ISRs.
    pub fn between(before: &Image, after: &Arc<Image>) -> Option<Self> {
        let changed = after.topics_changed_since(before).into_iter().filter_map(|id| {
            match (before.topic_by_id(id), after.topic_by_id(id)) {
                (Some(old), Some(new)) if old.partitions.len() == new.partitions.len() => None,
                (old, new) => Some(new.or(old)?.name.as_str().into()),
            }
        });
        let topics: Vec<_> = changed.collect();
        let is_changed = !topics.is_empty() || after.group_settings_changed_since(before);
        is_changed.then(|| Self { metadata: Arc::new(ImageMetadata(Arc::clone(after))), topics })
    }
}

#[derive(Debug)]
struct ImageMetadata(Arc<Image>);

impl ClusterMetadata for ImageMetadata {
    fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        self.0.topic(name).map(|topic| (topic.id, topic.partitions.len() as i32))
    }

    fn topic_name(&self, id: TopicId) -> Option<&str> {
        self.0.topic_by_id(id).map(|topic| topic.name.as_str())
    }

    fn topic_names<'a>(&'a self, after: &'a str) -> Box<dyn Iterator<Item = &'a str> + 'a> {
        Box::new(self.0.topic_names_after(after))
    }

    fn group_config(&self, group: &str, name: &str) -> Option<&str> {
        self.0.group_settings(group)?.get(name).map(String::as_str)
    }
}
