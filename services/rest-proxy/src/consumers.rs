// SPDX-License-Identifier: Apache-2.0
//! The consumer instances of API v2, in both Confluent's and Strimzi's dialect.
//!
//! An instance is a static member of its group, and is stored as a [`record`] in a compacted topic. One replica of the
//! proxy, the [`holder`], keeps the instance's positions in memory, and the other replicas forward requests to it. When
//! another replica takes the instance over, it resumes from the last commit or seek, so it may repeat records but never
//! skips any.

mod delivery;
mod holder;
mod instance;
mod member;
mod record;
mod requests;
mod starts;
mod store;
mod table;
mod topics;

use odradek_client::Position;
use odradek_service::Operation;

use crate::call::{Call, Outcome};
use crate::error::ApiError;
use crate::formats::{Format, RenderedRecord};
use crate::routes::Table;
pub(crate) use delivery::accept_loss_report;
use record::Source;
pub use record::fuzz_instance_record;
use requests::{
    Command, CommitQuery, ConsumerOffset, ConsumerOffsets, ConsumerPartitions, ConsumerPositions, ConsumerSubscription,
    CreatedConsumer, NewConsumer, NewSubscription, PollQuery,
};

pub(crate) fn routes(table: &mut Table) {
    let operation = Operation::post("/consumers/{group}", "createConsumer", "Creates a consumer instance.");
    table.add(operation.body::<NewConsumer>().optional_body().returns::<CreatedConsumer>(), |call| {
        Box::pin(create(call))
    });
    let path = "/consumers/{group}/instances/{instance}";
    let operation = Operation::delete(path, "deleteConsumer", "Deletes the instance, after its last automatic commit.");
    table.add(operation, |call| Box::pin(serve(call, |_| Ok(Command::Delete))));

    let path = "/consumers/{group}/instances/{instance}/subscription";
    let operation = Operation::post(path, "subscribe", "Joins the group. `latest` means the time of this request.");
    table.add(operation.body::<NewSubscription>(), |call| Box::pin(serve(call, requests::subscription)));
    let operation =
        Operation::get(path, "getSubscription", "Lists the subscribed topics.").returns::<ConsumerSubscription>();
    table.add(operation, |call| Box::pin(serve(call, |_| Ok(Command::GetSubscription))));
    let operation = Operation::delete(path, "unsubscribe", "Ends the subscription or the assignments.");
    table.add(operation, |call| Box::pin(serve(call, |_| Ok(Command::SetSource(Source::Nothing)))));

    let path = "/consumers/{group}/instances/{instance}/assignments";
    let operation = Operation::post(path, "assignPartitions", "Reads these partitions without joining the group.");
    table.add(operation.body::<ConsumerPartitions>(), |call| Box::pin(serve(call, requests::assignment)));
    let operation =
        Operation::get(path, "getAssignments", "Lists the partitions of the instance.").returns::<ConsumerPartitions>();
    table.add(operation, |call| Box::pin(serve(call, |_| Ok(Command::GetAssignment))));

    let path = "/consumers/{group}/instances/{instance}/records";
    let operation = Operation::get(path, "poll", "Returns the next records, as soon as there is one.")
        .description("The first poll also waits up to 10 s for the group's assignment.")
        .query::<PollQuery>()
        .responds::<Vec<RenderedRecord>>(200, &Format::MEDIA_TYPES);
    table.add(operation, |call| Box::pin(serve(call, |call| call.query().map(Command::Poll))));

    let path = "/consumers/{group}/instances/{instance}/offsets";
    let operation = Operation::post(path, "commitOffsets", "Commits the given offsets, by default all delivered ones.")
        .description(
            "In Confluent's dialect an offset names the last processed record, and the response is 200 with an empty \
             list. In Strimzi's it names the next record to read, and the response is 204.",
        )
        .query::<CommitQuery>()
        .body::<Option<ConsumerOffsets>>()
        .optional_body()
        .returns::<Vec<ConsumerOffset>>()
        .responds_empty(204);
    table.add(operation, |call| Box::pin(serve(call, requests::commit)));
    let operation = Operation::get(path, "getCommittedOffsets", "Returns the group's offsets of these partitions.")
        .body::<ConsumerPartitions>()
        .returns::<ConsumerOffsets>();
    table.add(operation, |call| Box::pin(serve(call, |call| requests::partitions(call).map(Command::GetCommits))));

    let path = "/consumers/{group}/instances/{instance}/positions";
    let operation = Operation::post(path, "seek", "Seeks to the given offsets or times.");
    table.add(operation.body::<ConsumerPositions>(), |call| Box::pin(serve(call, requests::seek)));
    let path = "/consumers/{group}/instances/{instance}/positions/beginning";
    let operation = Operation::post(path, "seekToBeginning", "Seeks to the beginning of the given partitions.")
        .body::<ConsumerPartitions>();
    table.add(operation, |call| Box::pin(serve(call, |call| requests::seek_to(call, Position::Beginning))));
    let path = "/consumers/{group}/instances/{instance}/positions/end";
    let operation =
        Operation::post(path, "seekToEnd", "Seeks to the end of the given partitions.").body::<ConsumerPartitions>();
    table.add(operation, |call| Box::pin(serve(call, |call| requests::seek_to(call, Position::End))));
}

async fn create(call: Call) -> Outcome {
    let (name, settings) = requests::creation(&call)?;
    holder::serve(&call, &name, &Command::Create(settings)).await
}

async fn serve(call: Call, parse: fn(&Call) -> Result<Command, ApiError>) -> Outcome {
    let mut response = holder::serve(&call, call.param("instance"), &parse(&call)?).await?;
    delivery::watch(&call, &mut response);
    Ok(response)
}
