// SPDX-License-Identifier: Apache-2.0
//! Kinds and names of objects on Kubernetes, as users and kubectl write them.
use std::fmt;
use std::str::FromStr;

use odradek_crds::Kind;

/// The kinds that commands use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectKind {
    Custom(Kind),
    Secret,
}

impl ObjectKind {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Custom(kind) => kind.name(),
            Self::Secret => "Secret",
        }
    }

    /// The name for kubectl.
    pub(crate) fn resource(self) -> &'static str {
        match self {
            Self::Custom(kind) => kind.resource(),
            Self::Secret => "secrets",
        }
    }
}

/// An object in the namespace of a command. Messages show it as `Cluster orders`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Object {
    pub(crate) kind: ObjectKind,
    pub(crate) name: String,
}

impl Object {
    pub(crate) fn new(kind: Kind, name: &str) -> Self {
        Self { kind: ObjectKind::Custom(kind), name: name.to_owned() }
    }

    pub(crate) fn secret(name: &str) -> Self {
        Self { kind: ObjectKind::Secret, name: name.to_owned() }
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.kind == ObjectKind::Custom(Kind::Cluster)
    }

    /// The text that [`Self::from_str`] reads.
    pub(crate) fn argument(&self) -> String {
        match self.kind {
            ObjectKind::Custom(Kind::Cluster) => self.name.clone(),
            kind => format!("{}/{}", kind.name().to_lowercase(), self.name),
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} {}", self.kind.name(), self.name)
    }
}

/// Reads the name of a Cluster, or `KIND/NAME` with the names that kubectl has for Odradek's kinds.
impl FromStr for Object {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (kind, name) = text.split_once('/').unwrap_or(("cluster", text));
        let kind = kind.to_lowercase();
        let word = kind.trim_end_matches(".odradek.dev");
        let is_meant = |kind: &Kind| [&kind.name().to_lowercase(), kind.plural(), kind.short_name()].contains(&word);
        let kind = Kind::ALL.into_iter().find(is_meant);
        Ok(Self::new(kind.ok_or("expected the name of a Cluster, or KIND/NAME such as topic/orders")?, name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_that_kubectl_prints_and_reads_are_understood() {
        for (text, kind) in [
            ("a.b", Kind::Cluster),
            ("topic.odradek.dev/a.b", Kind::Topic),
            ("Groups/a.b", Kind::Group),
            ("odu/a.b", Kind::User),
        ] {
            assert_eq!(text.parse(), Ok(Object::new(kind, "a.b")));
            assert_eq!(Object::new(kind, "a.b").argument().parse(), Ok(Object::new(kind, "a.b")));
        }
        assert!("secret/a".parse::<Object>().is_err());
    }
}
