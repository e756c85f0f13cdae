// SPDX-License-Identifier: Apache-2.0
//! Writes records to topics.
//!
//! Each API parses its body into a `Request`, which is checked and encoded as a whole before it is passed to the
//! session's producer. A handler returns an error only if nothing was written. Later failures are reported in a
//! response that lists the results of the records.

mod fuzz;
mod plain;
mod prepared;
mod request;
mod results;
mod shapes;
mod stream;
mod v2;
mod v3;
mod v3_parser;

use futures::TryFutureExt as _;
use odradek_service::Operation;

pub use self::fuzz::fuzz_write;
use self::results::nothing_written;
use crate::error::{JSON, V2_JSON};
use crate::formats::Format;
use crate::routes::Table;

pub(crate) fn routes(table: &mut Table) {
    for operation in [
        Operation::post("/topics/{topic}", "produceToTopic", "Writes records."),
        Operation::post(
            "/topics/{topic}/partitions/{partition}",
            "produceToPartition",
            "Writes records to a partition.",
        ),
    ] {
        let operation = operation
            .description(
                "Status 200 means that all in-sync replicas have stored every record. If the brokers reject a record, \
                 the error also contains `offsets`, with an `error_code` for each failed record.",
            )
            .query::<v2::Parameters>()
            .accepts::<shapes::ProduceRequest>(&Format::MEDIA_TYPES)
            .accepts::<shapes::ProduceRequest>(&[JSON, V2_JSON])
            .returns::<shapes::ProduceResponse>()
            .responds_empty(204);
        table.add(operation, |call| Box::pin(v2::produce(call).map_err(nothing_written)));
    }
    table.add_streaming(
        Operation::post(
            "/v3/clusters/{cluster}/topics/{topic}/records",
            "produceRecord",
            "Writes a record, or a stream.",
        )
        .description(
            "For a single record sent with `Content-Length`, the HTTP status reports the result. For a chunked body or \
             several concatenated records, the status is 200 and the response contains one line per record: check the \
             `error_code` of each line.",
        )
        .body::<shapes::ProduceRecord>()
        .returns::<shapes::ProduceReply>(),
        |call| Box::pin(stream::produce(call).map_err(nothing_written)),
    );
    table.add(
        Operation::post("/v3/clusters/{cluster}/topics/{topic}/records:batch", "produceBatch", "Writes records.")
            .description(
                "If any entry is invalid, nothing is written. `failures` lists the entries that the brokers reject.",
            )
            .body::<shapes::ProduceBatch>()
            .responds::<shapes::ProduceBatchReply>(207, &[]),
        |call| Box::pin(v3::produce_batch(call).map_err(nothing_written)),
    );
    table.add(
        Operation::post("/api/v1/topics/{topic}/records", "writeRecords", "Writes the body as a value.")
            .description(
                "Each line of NDJSON, and each event in a batch of CloudEvents, becomes one record. Only the headers \
                 `content-type`, `traceparent`, `tracestate` and `ce-*` (as `ce_*`) are stored. If the brokers reject \
                 a record, the error also contains `offsets`, with `status` and `detail` for each failed record.",
            )
            .query::<plain::Parameters>()
            .accepts_bytes(&["application/octet-stream", JSON, plain::LINES, plain::EVENT, plain::EVENT_BATCH, "*/*"])
            .optional_body()
            .returns::<shapes::WrittenRecords>(),
        |call| Box::pin(plain::produce(call).map_err(nothing_written)),
    );
}
