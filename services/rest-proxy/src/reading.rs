// SPDX-License-Identifier: Apache-2.0
//! The ways of reading that keep no state in the proxy: fetching records by offset, and server-sent events. Both return
//! only committed records.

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
