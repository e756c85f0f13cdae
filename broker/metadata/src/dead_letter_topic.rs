// SPDX-License-Identifier: Apache-2.0
//! Checks whether a topic may receive dead letters (KIP-1191). The check runs when a group's setting names the topic,
//! and again before each write.

use std::collections::BTreeMap;
use std::sync::Arc;

use odradek_model::{BROKER_SETTINGS, TopicDefaults, TopicName, TopicSettings};

use crate::{Image, TopicImage};

const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
/// The topic setting that allows dead letters. Brokers have no default for it.
pub const ACCEPTS_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
/// The hidden group settings that name the client which set the group's dead letter topic, and the client which last changed
/// another setting for dead letters after that. Only brokers set them, and they are removed together with the dead letter topic.
/// A setting is absent if ACLs did not apply to its client.
pub const DEAD_LETTER_AUTHORS: [&str; 2] = ["errors.deadletterqueue.author", "errors.deadletterqueue.later.author"];

/// The topic, if it may take dead letters. `configured` is the broker's configuration.
///
/// # Errors
/// Returns a message that says what to change if the name is not allowed, or if the topic does not exist, is mirrored,
/// or is not configured to accept dead letters.
pub fn dead_letter_topic<'a>(
    image: &'a Image,
    configured: &BTreeMap<String, String>,
    name: &str,
) -> Result<&'a Arc<TopicImage>, String> {
    check_name(configured, name)?;
    let is_true = |value: &String| value.trim().eq_ignore_ascii_case("true");
    match image.topic(name) {
        Some(topic) if topic.is_mirrored() => Err(format!(
            "dead letter topic {name} is read-only while a mirror copies it; promote it, or choose another"
        )),
        Some(topic) if topic.overrides.get(ACCEPTS_DEAD_LETTERS).is_some_and(is_true) => Ok(topic),
        Some(_) => Err(format!("dead letter topic {name} needs the setting {ACCEPTS_DEAD_LETTERS}=true")),
        None => Err(format!("dead letter topic {name} does not exist; create it with {ACCEPTS_DEAD_LETTERS}=true")),
    }
}

/// Whether the topic is compacted, by its own setting or by default. A group cannot choose such a topic for its dead
/// letters, but the topic or the default can change later.
pub fn is_compacted(topic: &TopicImage, defaults: &TopicDefaults) -> bool {
    TopicSettings::resolve(&topic.overrides, defaults).is_ok_and(|settings| settings.cleanup.compact)
}

/// Whether the topic is missing, and brokers with this configuration create it.
pub fn creates_dead_letter_topic(image: &Image, configured: &BTreeMap<String, String>, name: &str) -> bool {
    value(configured, "errors.deadletterqueue.auto.create.topics.enable").eq_ignore_ascii_case("true")
        && image.topic(name).is_none()
        && check_name(configured, name).is_ok()
}

fn check_name(configured: &BTreeMap<String, String>, name: &str) -> Result<(), String> {
    TopicName::new(name).map_err(|error| format!("invalid dead letter topic: {error}"))?;
    let prefix = value(configured, PREFIX);
    if name.starts_with("__") {
        Err(format!("dead letter topic {name} must not begin with \"__\""))
    } else if name.starts_with(prefix) {
        Ok(())
    } else {
        Err(format!("dead letter topic {name} must begin with {prefix:?} ({PREFIX})"))
    }
}

fn value<'a>(configured: &'a BTreeMap<String, String>, name: &str) -> &'a str {
    let setting = BROKER_SETTINGS.iter().find(|setting| setting.name == name);
    setting.expect("the table has the name").value_in(configured).trim()
}
