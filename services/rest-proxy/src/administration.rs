// SPDX-License-Identifier: Apache-2.0
//! The administrative operations of API v3, for the cluster, brokers, topics with their partitions and configs,
//! consumer groups, and ACLs. Each request runs with its caller's permissions.

mod acls;
mod clusters;
mod configs;
mod groups;
mod reassignments;
mod resource;
mod topics;

use crate::routes::Table;

pub(crate) fn routes(table: &mut Table) {
    clusters::routes(table);
    topics::routes(table);
    configs::routes(table);
    reassignments::routes(table);
    groups::routes(table);
    acls::routes(table);
}
