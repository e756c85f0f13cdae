// SPDX-License-Identifier: Apache-2.0
//! The pages and operations for records: listing, searching and tailing a topic, showing a single record, and the forms
//! that write, copy and redrive records.
//!
//! The contents of records reach a visitor only through `odradek_admin`, which applies the masks first. They
//! are never logged.

mod api;
mod audit;
mod buffer;
mod content;
mod dead_letters;
mod detail;
mod export;
mod forms;
mod list;
mod selection;
mod worker;

use odradek_admin::records::{Copied, CopyRequest, Record, WriteRequest, WrittenRecord};

use crate::routes::{Operation, Routes};
pub(crate) use audit::has_audit_log;
use selection::Selection;

pub(crate) fn register(routes: &mut Routes) {
    routes.share(worker::Reads::default());
    routes.page("/topics/{name}", list::page);
    routes.page("/topics/{name}/records/{partition}/{offset}", detail::page);
    routes.page("/topics/{name}/records/{partition}/{offset}/{part}", detail::download);
    routes.page("/topics/{name}/export", export::download);
    routes.form("/topics/{name}/write", forms::show_write, forms::submit_write);
    routes.change("/topics/{name}/write/preview", forms::preview_write);
    routes.form("/topics/{name}/copy", forms::show_copy, forms::submit_copy);
    routes.change("/topics/{name}/copy/preview", forms::preview_copy);
    dead_letters::register(routes);
    audit::register(routes);

    let summary = "Searches the records of a topic. Without `filter` and `from`, lists the newest ones.";
    let search = Operation::get("/topics/{name}/records", "searchRecords", summary);
    routes.api(search.query::<Selection>().query::<api::Sizes>().streams::<api::Line>(), api::search);
    let summary = "Follows the records of a topic until the connection is closed. Ignores `limit` and `unread`.";
    let tail = Operation::get("/topics/{name}/tail", "tailRecords", summary);
    routes.api(tail.query::<Selection>().query::<api::Sizes>().streams::<api::Line>(), api::tail);
    let summary = "Returns one record, with at most 256 KiB of its key, of its value and of its headers.";
    let record = Operation::get("/topics/{name}/records/{partition}/{offset}", "getRecord", summary);
    routes.api(record.returns::<Record>(), detail::json);
    let summary = "Returns the bytes of a record's `key` or `value`.";
    let download = Operation::get("/topics/{name}/records/{partition}/{offset}/{part}", "downloadRecord", summary);
    routes.api(download.downloads(), detail::download);
    let write = Operation::post("/topics/{name}/write", "writeRecord", "Writes one record.");
    routes.api_change(write.body::<WriteRequest>().returns::<WrittenRecord>(), forms::api_write);
    let copy = Operation::post("/topics/{name}/copy", "copyRecords", "Copies records to another topic.");
    routes.api_change(copy.body::<CopyRequest>().returns::<Copied>(), forms::api_copy);
}
