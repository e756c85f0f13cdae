// SPDX-License-Identifier: Apache-2.0
//! Administration in API v3: the cluster, brokers, topics with partitions and configs, consumer groups, and ACLs.
//! Each request has the permissions of its caller.

mod acls;
mod clusters;
mod configs;
mod groups;
mod resource;
mod topics;

use crate::routes::Table;

pub(crate) fn routes(table: &mut Table) {
    clusters::routes(table);
    topics::routes(table);
    configs::routes(table);
    groups::routes(table);
    acls::routes(table);
}
