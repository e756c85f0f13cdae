// SPDX-License-Identifier: Apache-2.0
//! Queues over HTTP, built on share groups (docs/guides/queues.md, "Work over HTTP").
//!
//! The API is stateless only from the caller's point of view. The lock on a job belongs to a share session of the
//! replica that received the job, so the job's receipt names that replica.

mod acknowledge;
mod receipt;
mod receive;
mod table;

use odradek_service::Operation;

use crate::routes::Table;
pub use receipt::fuzz_receipt;

pub(crate) fn routes(table: &mut Table) {
    let operation = Operation::post(
        "/api/v1/queues/{group}/receive",
        "receiveJobs",
        "Takes and locks jobs of a queue.",
    )
    .description(
        "Responds as soon as there is a job. The first request creates the share group, which starts at the end of the \
             topic unless it has `share.auto.offset.reset=earliest`.",
    );
    table.add(operation.body::<receive::ReceiveJobs>().returns::<receive::ReceivedJobs>(), |call| {
        Box::pin(receive::handle(call))
    });
    let operation = Operation::post(
        "/api/v1/queues/{group}/acknowledge",
        "acknowledgeJobs",
        "Accepts, releases, rejects or renews jobs.",
    )
    .description(
        "A receipt can be sent to any replica of the proxy. The status is 200 only if every receipt succeeded. \
         Otherwise the response uses the status of a failed receipt, and the error also contains `results`.",
    );
    let operation =
        operation.body::<acknowledge::AcknowledgeJobs>().optional_body().returns::<acknowledge::AcknowledgedJobs>();
    table.add(operation, |call| Box::pin(acknowledge::handle(call)));
}
