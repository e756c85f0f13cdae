// SPDX-License-Identifier: Apache-2.0
//! Deletes a queue: its group, the position of its redrives, and its settings. The topics stay, because other clients may use them.
//!
//! The settings go last, so a deletion that was interrupted still finds the queue when it is repeated.

use std::collections::BTreeSet;

use odradek_client::{Client, GroupDescription};
use odradek_model::TopicName;
use odradek_wire::ErrorCode;
use serde::Serialize;

use crate::error::Error;
use crate::group;
use crate::overview::REDRIVE_SUFFIX;
use crate::redrive::SENT_LETTERS_SUFFIX;
use crate::settings::{Setting, dead_letter_topic, group_settings};

/// Whether a group has its own value for a setting of queues.
pub fn has_settings(settings: &[Setting]) -> bool {
    settings.iter().any(|one| one.changed && (one.name.starts_with("share.") || one.name.starts_with("errors.")))
}

/// What the deletion of a queue removes, and what it leaves.
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Deletion {
    pub name: String,
    /// The number of unfinished jobs. Null if it is unknown.
    pub unfinished: Option<i64>,
    /// The groups to delete.
    pub groups: Vec<String>,
    /// The names of the settings to remove.
    pub settings: Vec<String>,
    /// The topics of the queue, which are not deleted.
    pub kept_topics: BTreeSet<String>,
    /// The other parts that stay, and why.
    pub warnings: Vec<String>,
}

impl Deletion {
    /// Finds the parts of a queue, even if only its settings are left. Changes nothing.
    ///
    /// # Errors
    /// Fails if there is no such queue, the group has another type, or the account may not read and change its settings.
    pub async fn plan(client: &mut Client, name: &str) -> Result<Self, Error> {
        let settings = group_settings(client, name).await?;
        let mut plan = Self { name: name.to_owned(), ..Self::default() };
        match group::check_is_queue(client, name).await {
            Ok(()) => plan.groups.push(name.to_owned()),
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && has_settings(&settings) => {}
            Err(error) => return Err(error),
        }
        plan.settings = settings.iter().filter(|one| one.changed).map(|one| one.name.clone()).collect();
        plan.remove_settings(client, true).await?;
        let topics = client.share_offsets(name).await?;
        let partitions = topics.iter().flat_map(|topic| &topic.partitions);
        plan.unfinished = partitions.map(|one| (one.error_code == 0 && one.lag >= 0).then_some(one.lag)).sum();
        plan.kept_topics = topics.iter().map(|topic| topic.topic_name.to_string()).collect();
        let letters = dead_letter_topic(&settings);
        for topic in letters.iter().flat_map(|topic| [(*topic).to_owned(), format!("{topic}{SENT_LETTERS_SUFFIX}")]) {
            if let Ok(name) = TopicName::new(&topic)
                && client.topics(Some(&[name])).await.is_ok()
            {
                plan.kept_topics.insert(topic);
            }
        }
        match plan.add_redrive_position(client, letters).await {
            Err(error) if error.is_denied() => plan.warnings.push(format!(
                "This account may not describe group {name}{REDRIVE_SUFFIX}. If a redrive has created it, it stays."
            )),
            outcome => outcome?,
        }
        Ok(plan)
    }

    /// An application may have a group with the same name, which must stay.
    async fn add_redrive_position(&mut self, client: &mut Client, letters: Option<&str>) -> Result<(), Error> {
        let group = format!("{}{REDRIVE_SUFFIX}", self.name);
        if let Some(GroupDescription::Share(_)) = client.describe_group(&group).await? {
            match client.share_offsets(&group).await?.iter().find(|one| Some(one.topic_name.as_str()) != letters) {
                Some(other) => {
                    self.warnings.push(format!("Group {group} stays, because it reads topic {}.", other.topic_name));
                }
                None => self.groups.push(group),
            }
        }
        Ok(())
    }

    /// Carries the deletion out.
    ///
    /// # Errors
    /// Fails without a change if the queue has running workers. After any other failure, a new deletion continues.
    pub async fn execute(&self, client: &mut Client) -> Result<(), Error> {
        for name in &self.groups {
            match group::delete(client, name).await {
                Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => {}
                outcome => outcome?,
            }
        }
        self.remove_settings(client, false).await
    }

    async fn remove_settings(&self, client: &mut Client, validate_only: bool) -> Result<(), Error> {
        let changes: Vec<_> = self.settings.iter().map(|name| (name.clone(), None)).collect();
        if !changes.is_empty() {
            client.change_group_settings(&self.name, &changes, validate_only).await?;
        }
        Ok(())
    }
}
