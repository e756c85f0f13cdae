// SPDX-License-Identifier: Apache-2.0
//! Reading without state in the proxy: records by offset, and server-sent events. Only committed records are read.

mod by_offset;
mod event_id;
mod events;
mod selection;

pub use event_id::fuzz_event_id;
pub(crate) use events::EventSource;

use crate::routes::Table;

pub(crate) fn routes(table: &mut Table) {
    by_offset::routes(table);
    events::routes(table);
}
