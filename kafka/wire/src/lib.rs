// SPDX-License-Identifier: Apache-2.0
//! Kafka's wire protocol: codec, messages, framing, and a client connection.
//!
//! The broker and the clients share this crate. [`ApiKey`] lists the APIs. Start reading at `messages`, which contains
//! one file for each API key.
//!
//! Decoding does not copy: strings, bytes and records are slices of the received frame. Counts and lengths are checked
//! against the remaining bytes before anything is allocated, and the memory allocated for each frame is limited
//! ([`decode::allocation_limit`]). Encoding returns segments for a vectored write, and leaves gaps for records that are
//! sent from a file.
//!
//! The crate must not depend on how a broker processes messages. The domain crates do not depend on it either: `server`
//! and the clients convert between messages and domain types.

pub mod api_versions;
pub mod client;
pub mod consumer_protocol;
pub mod decode;
pub mod encode;
pub mod error_code;
pub mod field;
pub mod frame;
#[cfg(feature = "generate")]
pub mod generate;
pub mod header;
pub mod message;
pub mod messages;
pub mod private;
mod records;
pub mod requests;
mod text;
pub mod via;

pub use decode::{DecodeError, Decoder};
pub use encode::{EncodeError, Encoder};
pub use error_code::ErrorCode;
pub use header::{RequestHeader, ResponseHeader};
pub use message::Message;
pub use messages::{AnyRequest, AnyResponse, ApiKey, Request, RequestEffect};
pub use records::Records;
pub use text::Text;
