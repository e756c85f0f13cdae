// SPDX-License-Identifier: Apache-2.0
//! The field numbers of `google/protobuf/descriptor.proto`.

/// The name of every kind of declaration.
pub(super) const NAME: u32 = 1;
pub(super) const ONEOF_OPTIONS: u32 = 2;
pub(super) const SERVICE_METHOD: u32 = 2;
pub(super) const SERVICE_OPTIONS: u32 = 3;

// The values of `FieldDescriptorProto.Type` that are no scalars.
pub(super) const TYPE_GROUP: i32 = 10;
pub(super) const TYPE_MESSAGE: i32 = 11;
pub(super) const TYPE_ENUM: i32 = 14;

/// The lists that both files and messages have.
pub(crate) struct Declarations {
    pub(super) message: u32,
    pub(super) enumeration: u32,
    pub(super) extension: u32,
}

pub(super) mod file {
    pub(crate) const PACKAGE: u32 = 2;
    pub(crate) const DEPENDENCY: u32 = 3;
    pub(crate) const SERVICE: u32 = 6;
    pub(crate) const OPTIONS: u32 = 8;
    pub(crate) const PUBLIC_DEPENDENCY: u32 = 10;
    pub(crate) const SYNTAX: u32 = 12;
    pub(crate) const EDITION: u32 = 14;
    pub(crate) const DECLARATIONS: super::Declarations =
        super::Declarations { message: 4, enumeration: 5, extension: 7 };
}

pub(super) mod message {
    pub(crate) const FIELD: u32 = 2;
    pub(crate) const EXTENSION_RANGE: u32 = 5;
    pub(crate) const OPTIONS: u32 = 7;
    pub(crate) const ONEOF: u32 = 8;
    pub(crate) const RESERVED_RANGE: u32 = 9;
    pub(crate) const RESERVED_NAME: u32 = 10;
    pub(crate) const DECLARATIONS: super::Declarations =
        super::Declarations { message: 3, enumeration: 4, extension: 6 };
}

pub(super) mod field {
    pub(crate) const EXTENDEE: u32 = 2;
    pub(crate) const NUMBER: u32 = 3;
    pub(crate) const LABEL: u32 = 4;
    pub(crate) const TYPE: u32 = 5;
    pub(crate) const TYPE_NAME: u32 = 6;
    pub(crate) const DEFAULT_VALUE: u32 = 7;
    pub(crate) const OPTIONS: u32 = 8;
    pub(crate) const ONEOF_INDEX: u32 = 9;
    pub(crate) const JSON_NAME: u32 = 10;
    pub(crate) const PROTO3_OPTIONAL: u32 = 17;
}

pub(super) mod range {
    pub(crate) const START: u32 = 1;
    pub(crate) const END: u32 = 2;
    pub(crate) const OPTIONS: u32 = 3;
}

pub(super) mod enumeration {
    pub(crate) const VALUE: u32 = 2;
    pub(crate) const OPTIONS: u32 = 3;
    pub(crate) const RESERVED_RANGE: u32 = 4;
    pub(crate) const RESERVED_NAME: u32 = 5;
}

pub(super) mod enum_value {
    pub(crate) const NUMBER: u32 = 2;
    pub(crate) const OPTIONS: u32 = 3;
}

pub(super) mod method {
    pub(crate) const OPTIONS: u32 = 4;
    /// `client_streaming` and `input_type`; `server_streaming` and `output_type`.
    pub(crate) const MESSAGES: [(u32, u32); 2] = [(5, 2), (6, 3)];
}
