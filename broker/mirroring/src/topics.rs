// SPDX-License-Identifier: Apache-2.0
//! Decides what a mirror does with a topic that the source lists, and which of its settings are copied.

use odradek_metadata::{COPIED_SETTINGS, Image, MirrorImage, MirrorState, TopicImage};
use odradek_model::{TopicId, TopicOverrides};

use crate::problem::{Problem, Reason};

/// A topic in the source's Metadata response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SourceTopic {
    pub id: TopicId,
    pub partitions: usize,
}

/// What the planner does with a topic. Each id names the topic in this cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TopicAction {
    /// No topic has the name here.
    Create,
    /// The existing topic is checked, or is taken over from a deleted mirror.
    Adopt(TopicId),
    /// The mirror copies the topic, whose partitions and settings follow the source.
    Follow(TopicId),
    /// The mirror has ended the topic, and never copies it again.
    Ended,
    /// The topic is not copied.
    Skip(Problem),
}

/// Decides about a topic that matches the mirror's patterns.
pub fn topic_action(image: &Image, mirror: &MirrorImage, name: &str, source: SourceTopic) -> TopicAction {
    if mirror.deleted_after_end.contains(&source.id) {
        return skip(
            "the topic was promoted or failed over, and then deleted here. Only another mirror can copy it again",
        );
    }
    let Some(topic) = image.topic(name) else { return TopicAction::Create };
    let Some(mirrored) = topic.mirror.as_deref() else { return adopt(mirror, topic, source) };
    let is_own = mirrored.mirror_id == mirror.id;
    let is_named = mirror.spec.reuse.iter().any(|reused| reused == name);
    if let Some(other) = image.other_refusing_mirror(mirror, topic) {
        let name = &other.name;
        return skip(&format!(
            "the topic is in use here, and the mirror {name} has refused it. Exclude it from one of the two mirrors"
        ));
    }
    match mirrored.state {
        MirrorState::Ended(_) if is_own => TopicAction::Ended,
        MirrorState::Refused if is_own && is_named && mirrored.revision == mirror.revision => skip(
            "the topic's last batches here are not at the source, so it stays writable and is not copied. Save the records that \
             only this cluster has, and delete the topic here; the mirror then copies it again",
        ),
        // Even an empty topic may be in use after its promotion.
        MirrorState::Ended(_) if !is_named => skip(EXISTS),
        MirrorState::Refused if is_own && !is_named => skip(EXISTS),
        MirrorState::Ended(_) | MirrorState::Refused => adopt(mirror, topic, source),
        _ if !is_own && image.mirror_by_id(mirrored.mirror_id).is_some() => {
            skip(&format!("the topic belongs to the mirror {}", mirrored.mirror_name))
        }
        _ if mirrored.source_topic_id != source.id
            || mirror.source_cluster_id.as_ref() != Some(&mirrored.source_cluster_id) =>
        {
            let cause = "the source's topic has another id than the copied one, so it was deleted and created again";
            TopicAction::Skip(Problem::failure(Reason::SourceChanged, cause))
        }
        _ if is_own => TopicAction::Follow(topic.id),
        _ => TopicAction::Adopt(topic.id),
    }
}

const EXISTS: &str = "a topic with this name is in use here. Delete it, or name it under reuse if its records came from the \
                      source or went there";

fn adopt(mirror: &MirrorImage, topic: &TopicImage, source: SourceTopic) -> TopicAction {
    let (here, there) = (topic.partitions.len(), source.partitions);
    if here > there {
        let name = &mirror.name;
        return skip(&format!(
            "the topic has {here} partitions here, but {there} at the source. Delete it here, so that {name} can copy it"
        ));
    }
    TopicAction::Adopt(topic.id)
}

fn skip(message: &str) -> TopicAction {
    TopicAction::Skip(Problem::new(Reason::Skipped, message))
}

/// Selects the [`COPIED_SETTINGS`] from a topic's effective settings at the source. If those lack the retention or the cleanup
/// policy, the result keeps all records, and the flag is set.
pub fn copied_settings<'a>(settings: impl IntoIterator<Item = (&'a str, &'a str)>) -> (TopicOverrides, bool) {
    let copied = settings.into_iter().filter(|(name, value)| COPIED_SETTINGS.contains(name) && value.len() <= 64);
    let mut copied: TopicOverrides = copied.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let keep_all = [("cleanup.policy", "delete"), ("retention.ms", "-1"), ("retention.bytes", "-1")];
    let is_hidden = keep_all.iter().any(|(name, _)| !copied.contains_key(*name));
    if is_hidden {
        copied.extend(keep_all[1..].iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
        copied.entry(keep_all[0].0.to_owned()).or_insert_with(|| keep_all[0].1.to_owned());
    }
    (copied, is_hidden)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hidden_retention_keeps_all_records() {
        let all = [("cleanup.policy", "compact"), ("retention.ms", "5"), ("retention.bytes", "6"), ("segment.ms", "7")];
        let (settings, is_hidden) = copied_settings(all);
        assert_eq!((settings.len(), settings["retention.ms"].as_str(), is_hidden), (3, "5", false));
        let (settings, is_hidden) = copied_settings(all.into_iter().skip(1));
        assert_eq!(
            (settings["cleanup.policy"].as_str(), settings["retention.ms"].as_str(), is_hidden),
            ("delete", "-1", true)
        );
    }
}
