// SPDX-License-Identifier: Apache-2.0
//! The names of the formats, and the arguments that all of them take.

use std::fmt;

/// The language of a schema: `schemaType` in Confluent's API.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Format {
    /// Apache Avro, the format of a request without `schemaType`.
    #[default]
    Avro,
    /// JSON Schema, drafts 4 to 2020-12.
    Json,
    /// Protocol Buffers.
    Protobuf,
    /// XML Schema.
    Xsd,
}

impl Format {
    /// Every format.
    pub const ALL: [Self; 4] = [Self::Avro, Self::Json, Self::Protobuf, Self::Xsd];

    /// The value of `schemaType`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Avro => "AVRO",
            Self::Json => "JSON",
            Self::Protobuf => "PROTOBUF",
            Self::Xsd => "XSD",
        }
    }

    /// The format with this `schemaType`, in any case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|format| format.name().eq_ignore_ascii_case(name))
    }
}

impl fmt::Display for Format {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

/// A schema that another schema of the same format refers to, directly or indirectly.
#[derive(Debug, Clone, Copy)]
pub struct Dependency<'a> {
    /// The `name` of the reference: an Avro type, the URL of a `$ref`, an imported file, or a `schemaLocation`.
    pub name: &'a str,
    /// The registered text.
    pub text: &'a str,
}

/// Which of two versions reads the data of the other one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// The new schema reads data of the old one.
    Backward,
    /// The old schema reads data of the new one.
    Forward,
}

impl Direction {
    /// What messages call the reader's schema.
    pub(crate) fn reader(self) -> &'static str {
        match self {
            Self::Backward => "new",
            Self::Forward => "old",
        }
    }

    /// What messages call the writer's schema.
    pub(crate) fn writer(self) -> &'static str {
        match self {
            Self::Backward => "old",
            Self::Forward => "new",
        }
    }
}

/// How a value of Avro or Protobuf is written in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Notation {
    /// For people: a union has no wrapper, a decimal is a number, and fields have the names of the `.proto` file.
    Plain,
    /// Avro's JSON encoding, and ProtoJSON with its names in lower camel case.
    Standard,
}
