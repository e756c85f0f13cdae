// SPDX-License-Identifier: Apache-2.0
//! The kinds of the API group, and their names.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A kind of resource. Match on it without a wildcard, so that the compiler finds the places that a new kind concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// A Kafka cluster.
    Cluster,
    /// A topic of a Cluster.
    Topic,
    /// The settings of a group of a Cluster.
    Group,
    /// A user of a Cluster.
    User,
    /// The permissions of a group of an OAuth provider in a Cluster.
    Team,
    /// Kafka Connect workers for a Cluster.
    Connect,
    /// A connector of a Connect.
    Connector,
    /// Writes topics of a Cluster to tables.
    Capture,
    /// Copies topics of another cluster into a Cluster.
    Mirror,
}

impl Kind {
    /// All kinds, in the order of their installation.
    pub const ALL: [Self; 9] = [
        Self::Cluster,
        Self::Topic,
        Self::Group,
        Self::User,
        Self::Team,
        Self::Connect,
        Self::Connector,
        Self::Capture,
        Self::Mirror,
    ];

    /// The kind with this value in the field `kind`. The caller has to check the API group.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// The value of the field `kind`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "Cluster",
            Self::Topic => "Topic",
            Self::Group => "Group",
            Self::User => "User",
            Self::Team => "Team",
            Self::Connect => "Connect",
            Self::Connector => "Connector",
            Self::Capture => "Capture",
            Self::Mirror => "Mirror",
        }
    }

    /// The plural with the API group, since other projects have `clusters` and `groups` too.
    pub const fn resource(self) -> &'static str {
        match self {
            Self::Cluster => "clusters.odradek.dev",
            Self::Topic => "topics.odradek.dev",
            Self::Group => "groups.odradek.dev",
            Self::User => "users.odradek.dev",
            Self::Team => "teams.odradek.dev",
            Self::Connect => "connects.odradek.dev",
            Self::Connector => "connectors.odradek.dev",
            Self::Capture => "captures.odradek.dev",
            Self::Mirror => "mirrors.odradek.dev",
        }
    }

    /// The name in paths of the API server.
    pub fn plural(self) -> &'static str {
        self.resource().split('.').next().unwrap_or_default()
    }

    /// The short name for kubectl.
    pub const fn short_name(self) -> &'static str {
        match self {
            Self::Cluster => "odc",
            Self::Topic => "odt",
            Self::Group => "odg",
            Self::User => "odu",
            Self::Team => "odtm",
            Self::Connect => "odcn",
            Self::Connector => "odctr",
            Self::Capture => "odcp",
            Self::Mirror => "odm",
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}
