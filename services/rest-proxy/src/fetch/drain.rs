// SPDX-License-Identifier: Apache-2.0
//! Decompresses and converts fetched batches. The work runs outside the HTTP threads, stays within the memory reserved
//! for records, and is split into time slices so that conversions take turns.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use odradek_admin::records::Lookup;
use odradek_client::{ConsumedRecord, Error, Fetched, LargeBatch, RecordMemory, Reservation, Skipped};
use odradek_model::TopicPartition;

use crate::call::Call;
use crate::error::ApiError;

/// Work until other conversions get a turn. The next turn decompresses the batch again, which takes far less.
const TURN: Duration = Duration::from_millis(50);

/// What a [`Sink`] has done with a record.
pub(super) enum Step {
    /// The record is consumed.
    Next,
    /// The record is not consumed, and reading ends.
    Stop,
}

/// Converts records.
pub(super) trait Sink: Send + 'static {
    /// The lookup to await before [`Self::accept`] gets this record, if it needs one.
    fn load_schemas(&mut self, partition: &TopicPartition, record: &ConsumedRecord<'_>) -> Option<Lookup>;

    /// Runs on a blocking thread.
    fn accept(&mut self, partition: &TopicPartition, record: ConsumedRecord<'_>) -> Step;

    /// Whether reading ends behind a batch that is too large, instead of failing before it.
    fn skip_batch(&mut self, batch: Skipped) -> bool;
}

/// Why a turn has ended.
enum Pause {
    Done,
    Time,
    Schemas(Lookup),
    Large(LargeBatch),
    Unreadable(Error),
}

/// Gives the records to `sink` until it stops, and moves `fetched.offset` behind the consumed ones. Returns the sink, and
/// the error if the batch at that offset cannot be read.
pub(super) async fn drain<S: Sink>(
    call: &Call,
    fetched: &mut Fetched,
    mut sink: S,
) -> Result<(S, Option<ApiError>), ApiError> {
    let (memory, mut reserved, mut has_schemas) = (&call.proxy.memory, RecordMemory::SMALL_BATCH_BYTES, false);
    loop {
        let mut rest = fetched.clone();
        let work = move |reservation: &Reservation| {
            let pause = run_turn(&mut rest, reservation, &mut sink, has_schemas);
            (sink, rest.offset, pause)
        };
        let pause;
        (sink, fetched.offset, pause) = call.account.compute_on_batch(memory, reserved, work).await?;
        has_schemas = matches!(pause, Pause::Schemas(_));
        match pause {
            Pause::Done => return Ok((sink, None)),
            Pause::Time => {}
            Pause::Schemas(lookup) => lookup.await,
            Pause::Large(large) if reserved < memory.batch_bytes() => reserved = large.bytes,
            Pause::Large(LargeBatch { end, .. }) => {
                let (partition, offset, limit) = (&fetched.partition, fetched.offset, memory.batch_bytes() >> 20);
                if sink.skip_batch(Skipped { partition: partition.clone(), from: offset, to: end }) {
                    fetched.offset = end;
                    return Ok((sink, None));
                }
                let message = format!(
                    "the batch at offset {offset} of partition {partition} has more than {limit} MiB; continue at \
                     offset {end}, or read it with `odradek consume`"
                );
                return Ok((sink, Some(ApiError::new(42203, message))));
            }
            Pause::Unreadable(error) => {
                return Ok((sink, Some(ApiError::from(error).context(format!("offset {}", fetched.offset)))));
            }
        }
    }
}

/// With `has_schemas` the first record gets no second lookup, so that reading advances also if schemas are not kept.
fn run_turn(fetched: &mut Fetched, reservation: &Reservation, sink: &mut dyn Sink, mut has_schemas: bool) -> Pause {
    let (mut begun, mut next, mut pause) = (None, fetched.offset, None);
    let outcome = fetched.for_each_within(reservation, |record| {
        next = record.offset;
        if begun.get_or_insert_with(Instant::now).elapsed() > TURN {
            pause = Some(Pause::Time);
        } else if !std::mem::take(&mut has_schemas)
            && let Some(lookup) = sink.load_schemas(&fetched.partition, &record)
        {
            pause = Some(Pause::Schemas(lookup));
        } else {
            match sink.accept(&fetched.partition, record) {
                Step::Next => next += 1,
                Step::Stop => pause = Some(Pause::Done),
            }
        }
        Ok::<_, Error>(if pause.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    });
    let (next, pause) = match (pause, outcome) {
        (Some(pause), _) => (next, pause),
        (None, Ok((end, large))) => (end, large.map_or(Pause::Done, Pause::Large)),
        (None, Err(error)) => (next, Pause::Unreadable(error)),
    };
    fetched.offset = next;
    pause
}
