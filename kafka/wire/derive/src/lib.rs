// SPDX-License-Identifier: Apache-2.0
//! Derive macro that implements the codec of a Kafka message struct from its version attributes. The generated
//! code uses `odradek-wire`, and refers to its crate root as `crate`.
//!
//! ```text
//! #[derive(Clone, Debug, PartialEq, Wire)]
//! #[wire(versions = "3-13", flexible = "9+")]          // on the root struct of a message only
//! pub struct ExampleRequest {
//!     #[wire(versions = "4+", nullable = "5+", default = None, ignorable)]
//!     pub name: Option<Text>,
//!     #[wire(versions = "12+", tag = 0, tagged = "12+", default = -1)]
//!     pub epoch: i32,
//! }
//! ```
//!
//! Field attributes, as in Kafka's message generator (`MessageDataGenerator.java`):
//! - `versions`: versions that have the field (default: all). In other versions, decoding returns the default
//!   value, and encoding another value is an error unless the field is `ignorable`.
//! - `nullable`: versions in which the field can be null. The field is an `Option`.
//! - `tag`, `tagged`: tag number, and the versions in which the field is tagged. Encoded only if it differs from
//!   the default.
//! - `default`: an expression. Without it the default is zero, empty, or an empty value (not null) for an
//!   `Option`, as in Kafka; null for `records`.
//! - `records`: bytes that are encoded without copying.
//! - `kafka_name` (on the struct): name in Kafka's message definition, if it differs.

mod attributes;
mod expand;

use proc_macro::TokenStream;
use syn::{DeriveInput, parse_macro_input};

/// Implements `Default` (with Kafka's default values), the field codec and, for the root struct, `Message`.
#[proc_macro_derive(Wire, attributes(wire))]
pub fn derive_wire(input: TokenStream) -> TokenStream {
    let input = parse_macro_input!(input as DeriveInput);
    expand::expand(&input).unwrap_or_else(|error| error.to_compile_error()).into()
}
