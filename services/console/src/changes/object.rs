// SPDX-License-Identifier: Apache-2.0
//! The object that a change applies to, the account's permissions on that object, and the resource that manages it.
use std::fmt;
use std::sync::Arc;

use odradek_admin::acl::Operation;
use odradek_admin::rights::{self, Rights};
use odradek_admin::{Error, topic_name};
use odradek_client::Client;

use crate::layout::{Page, Section};
use crate::platform::Owner;
use crate::problem::Problem;
use crate::state::Console;
use crate::urls;

/// What a change is about.
#[derive(Clone, Debug)]
pub(super) enum Object {
    Topic(String),
    /// A topic that only the bucket contains. A resource with its name manages the current topic, and not this one.
    DeletedTopic(String),
    Group(String),
    /// Such as `User:billing`. Its password and its ACLs belong to it.
    Principal(String),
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

    pub(super) fn name(&self) -> &str {
        match self {
            Self::Topic(name) | Self::DeletedTopic(name) | Self::Group(name) => name,
            Self::Principal(principal) => principal.strip_prefix("User:").unwrap_or(principal),
        }
    }

    /// The object's page.
    pub(super) fn url(&self) -> String {
        match self {
            Self::Topic(name) => urls::topic_page(name, "partitions"),
            Self::DeletedTopic(_) => urls::BACKUP.to_owned(),
            Self::Group(name) => urls::group(name),
            Self::Principal(principal) => urls::principal(principal),
        }
    }

    /// The list of all objects of this kind.
    pub(super) fn list_url(&self) -> &'static str {
        match self {
            Self::Topic(_) => "/topics",
            Self::DeletedTopic(_) => urls::BACKUP,
            Self::Group(_) => "/groups",
            Self::Principal(_) => "/users",
        }
    }

    /// A page below that list.
    pub(super) fn page(&self, title: &str) -> Page {
        let (section, label) = match self {
            Self::Topic(_) => (Section::Topics, "Topics"),
            Self::DeletedTopic(_) => (Section::Backup, "Backup"),
            Self::Group(_) => (Section::Groups, "Groups"),
            Self::Principal(_) => (Section::Users, "Users"),
        };
        Page::new(section, title).crumb(label, self.list_url())
    }

    /// What the account may do with the object. Deleted topics, users and ACLs are a part of the cluster.
    pub(super) async fn rights(&self, client: &mut Client) -> Result<Rights, Error> {
        match self {
            Self::Topic(name) => rights::of_topic(client, &topic_name(name)?).await,
            Self::Group(name) => rights::of_group(client, name).await,
            Self::DeletedTopic(_) | Self::Principal(_) => rights::of_cluster(client).await,
        }
    }

    /// The resource that the object belongs to. The console reads resources with permissions of its own, so for an account
    /// that may not describe the object there is none: even a refusal would tell that it exists.
    pub(super) async fn resource(&self, console: &Console, client: &mut Client) -> Result<Option<Resource>, Problem> {
        let can_have_one = match self {
            Self::Topic(name) => topic_name(name).is_ok(),
            Self::Principal(principal) => principal.starts_with("User:"),
            Self::DeletedTopic(_) | Self::Group(_) => false,
        };
        if !can_have_one || console.options().platform.is_none() {
            return Ok(None);
        }
        let shows_spec = match self.rights(client).await {
            Ok(rights) if rights.allows(Operation::Describe) => rights.allows(Operation::DescribeConfigs),
            Ok(_) => return Ok(None),
            // The operator may not have created the topic yet. Brokers say so only to accounts that may describe it.
            Err(error) if error.is_not_found() => false,
            Err(error) => return Err(error.into()),
        };
        let owner = match self {
            Self::Topic(name) => console.topic_owner(name).await?,
            _ => console.user_owner(self.name()).await?,
        };
        Ok(owner.map(|owner| Resource { owner, shows_spec }))
    }
}

impl fmt::Display for Object {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self {
            Self::Topic(_) => "topic",
            Self::DeletedTopic(_) => "deleted topic",
            Self::Group(_) => "group",
            Self::Principal(_) => "user",
        };
        write!(formatter, "{kind} {}", self.name())
    }
}
