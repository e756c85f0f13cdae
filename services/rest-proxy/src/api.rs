// SPDX-License-Identifier: Apache-2.0
//! All operations. The router and the OpenAPI document are both made from this table.
use axum::Router;

use crate::routes::Table;

pub(crate) fn router() -> Router {
    let mut table = Table::new();
    crate::produce::routes(&mut table);
    crate::queues::routes(&mut table);
    crate::consumers::routes(&mut table);
    crate::reading::routes(&mut table);
    crate::metadata::routes(&mut table);
    crate::administration::routes(&mut table);
    table.finish()
}
