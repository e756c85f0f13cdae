// SPDX-License-Identifier: Apache-2.0
//! The object that a change applies to, the account's permissions on that object, and the resource that manages it.
use std::fmt;
use std::sync::Arc;

use odradek_admin::acl::Operation;
use odradek_admin::quota::QuotaEntity;
use odradek_admin::rights::{self, Rights};
use odradek_admin::settings::group_settings;
use odradek_admin::{Error, topic_name};
use odradek_client::Client;

use crate::layout::{Page, Section};
use crate::platform::Owner;
use crate::problem::Problem;
use crate::state::Console;
use crate::{quota_scope, urls};

/// What a change is about.
#[derive(Clone, Debug)]
pub(super) enum Object {
    Topic(String),
    /// A topic that only the bucket contains. A resource with its name manages the current topic, and not this one.
    DeletedTopic(String),
    /// The records of a topic. A resource manages the topic, but not its records.
    Records(String),
    Group(String),
    /// A share group.
    Queue(String),
    /// The offsets of a group. A resource manages the group, but not its offsets.
    Offsets(String),
    /// Such as `User:billing`. Its password, its ACLs and its own quota belong to it.
    Principal(String),
    /// Any other quota, by the description of its entity.
    Quota(String),
    /// A subject of the schema registry.
    Subject(String),
}

/// The resource of an object.
#[derive(Debug)]
pub(super) struct Resource {
    pub(super) owner: Arc<Owner>,
    /// Whether the brokers would tell the account what the spec contains.
    pub(super) shows_spec: bool,
}

impl Object {
    pub(super) fn user(name: &str) -> Self {
        Self::Principal(format!("User:{name}"))
    }

    pub(super) fn quota(entity: &[QuotaEntity]) -> Self {
        match entity {
            [QuotaEntity { kind, name: Some(name) }] if kind == "user" => Self::user(name),
            _ => Self::Quota(quota_scope::describe(entity)),
        }
    }

    pub(super) fn name(&self) -> &str {
        match self {
            Self::Topic(name)
            | Self::DeletedTopic(name)
            | Self::Records(name)
            | Self::Group(name)
            | Self::Queue(name)
            | Self::Offsets(name)
            | Self::Quota(name)
            | Self::Subject(name) => name,
            Self::Principal(principal) => principal.strip_prefix("User:").unwrap_or(principal),
        }
    }

    /// The object's page.
    pub(super) fn url(&self) -> String {
        match self {
            Self::Topic(name) | Self::Records(name) => urls::topic_page(name, "partitions"),
            Self::DeletedTopic(_) => urls::BACKUP.to_owned(),
            Self::Group(name) | Self::Queue(name) | Self::Offsets(name) => urls::group(name),
            Self::Quota(_) => self.list_url().to_owned(),
            Self::Subject(name) => urls::subject(name),
            Self::Principal(principal) => urls::principal(principal),
        }
    }

    /// The list of all objects of this kind.
    pub(super) fn list_url(&self) -> &'static str {
        match self {
            Self::Topic(_) | Self::Records(_) => "/topics",
            Self::DeletedTopic(_) => urls::BACKUP,
            Self::Group(_) | Self::Offsets(_) => "/groups",
            Self::Queue(_) => urls::QUEUES,
            Self::Principal(_) | Self::Quota(_) => "/users",
            Self::Subject(_) => "/schemas",
        }
    }

    /// A page below that list.
    pub(super) fn page(&self, title: &str) -> Page {
        let (section, label) = match self {
            Self::Topic(_) | Self::Records(_) => (Section::Topics, "Topics"),
            Self::DeletedTopic(_) => (Section::Backup, "Backup"),
            Self::Group(_) | Self::Offsets(_) => (Section::Groups, "Groups"),
            Self::Queue(_) => (Section::Queues, "Queues"),
            Self::Principal(_) | Self::Quota(_) => (Section::Users, "Users"),
            Self::Subject(_) => (Section::Schemas, "Schemas"),
        };
        Page::new(section, title).crumb(label, self.list_url())
    }

    /// What the account may do with the object. Deleted topics, users, ACLs and quotas are a part of the cluster.
    pub(super) async fn rights(&self, client: &mut Client) -> Result<Rights, Error> {
        match self {
            Self::Topic(name) | Self::Records(name) => rights::of_topic(client, &topic_name(name)?).await,
            Self::Group(name) | Self::Queue(name) | Self::Offsets(name) => rights::of_group(client, name).await,
            Self::DeletedTopic(_) | Self::Principal(_) | Self::Quota(_) => rights::of_cluster(client).await,
            // A registry does not report permissions.
            Self::Subject(_) => Ok(Rights::default()),
        }
    }

    /// The resource that the object belongs to. The console reads resources with permissions of its own, so for an account
    /// that may not describe the object there is none: even a refusal would tell that it exists.
    pub(super) async fn resource(&self, console: &Console, client: &mut Client) -> Result<Option<Resource>, Problem> {
        let can_have_one = match self {
            Self::Topic(name) => topic_name(name).is_ok(),
            Self::Principal(principal) => principal.starts_with("User:"),
            Self::Group(name) | Self::Queue(name) => !name.is_empty(),
            Self::DeletedTopic(_) | Self::Records(_) | Self::Offsets(_) | Self::Quota(_) | Self::Subject(_) => false,
        };
        if !can_have_one || console.options().platform.is_none() {
            return Ok(None);
        }
        let mut shows_spec = match self.rights(client).await {
            Ok(rights) if rights.allows(Operation::Describe) => rights.allows(Operation::DescribeConfigs),
            Ok(_) => return Ok(None),
            // The operator may not have created the topic yet. Brokers say so only to accounts that may describe it.
            Err(error) if error.is_not_found() => false,
            Err(error) => return Err(error.into()),
        };
        let owner = match self {
            Self::Topic(name) => console.topic_owner(name).await?,
            Self::Group(name) | Self::Queue(name) => {
                let owner = console.group_owner(name).await?;
                // Brokers report no permissions for a group that has settings, but does not exist yet.
                shows_spec = shows_spec && owner.is_some() && group_settings(client, name).await.is_ok();
                owner
            }
            _ => console.user_owner(self.name()).await?,
        };
        Ok(owner.map(|owner| Resource { owner, shows_spec }))
    }
}

impl fmt::Display for Object {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self {
            Self::Topic(_) | Self::Records(_) => "topic",
            Self::DeletedTopic(_) => "deleted topic",
            Self::Group(_) | Self::Offsets(_) => "group",
            Self::Queue(_) => "queue",
            Self::Quota(_) => "quota of",
            Self::Subject(_) => "subject",
            Self::Principal(_) => "user",
        };
        write!(formatter, "{kind} {}", self.name())
    }
}
