// SPDX-License-Identifier: Apache-2.0
//! Downloads whole records with one JSON object per line, as `odradek consume --output json` prints them.
//!
//! The file is built completely before the response begins, because a browser shows no message if a download fails
//! partway.
use std::io::{Cursor, Write as _};
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use axum::Extension;
use axum::extract::{Path, Query as UrlQuery, State};
use axum::response::Response;
use odradek_admin::acl::Operation;
use odradek_admin::records::{Event, Reader, Record};
use odradek_admin::topic_name;

use super::detail::Download;
use super::selection::{Selection, require, rights_on};
use super::worker::{self, Reads};
use crate::format;
use crate::problem::Problem;
use crate::session::Caller;
use crate::state::Console;

/// A full table of 10,000 records of 1 KB fits.
const MAX_FILE_BYTES: usize = 16 << 20;
/// Size of a key, of a value, and of the headers of a record: twice Kafka's default for a batch.
const MAX_PART_BYTES: usize = 2 << 20;
/// The file, and the three parts of one record in base64.
const MEMORY_BYTES: usize = MAX_FILE_BYTES + 4 * MAX_PART_BYTES;
/// Below the timeout of `worker::read`, whose message names other causes.
const TIMEOUT: Duration = Duration::from_secs(25);

pub(super) async fn download(
    State(console): State<Console>,
    Extension(reads): Extension<Reads>,
    caller: Caller,
    Path(name): Path<String>,
    UrlQuery(selection): UrlQuery<Selection>,
) -> Result<Response, Problem> {
    console.require_records()?;
    let topic = topic_name(&name)?;
    require(rights_on(&caller, &topic).await?, Operation::Read, &topic)?;
    let query =
        reads.parse(&caller, || selection.query(console.mask(&caller, &topic), &topic, MAX_PART_BYTES)).await??;
    let (permit, account) = (caller.search_permit().await?, caller.clone());
    let memory = console.reserve_result(caller.limit_key(), MEMORY_BYTES)?;
    let work = Box::pin(async move {
        let is_continued = query.unread.is_some();
        let mut reader = Reader::open(account.dedicated_client().await?, query).await?;
        // With `unread`, the reader waits for the leaders of all requested partitions.
        if let Some(index) = reader.scope().leaderless.first().filter(|_| !is_continued) {
            return Err(Problem::unavailable(format!("nothing was exported: partition {index} has no leader")));
        }
        let lines = write_lines(&mut reader).await?;
        // With `unread`, the file contains the rows of a page, and that page has reported the records that it left out.
        if reader.progress().unchecked > 0 && !is_continued {
            return Err(Problem::bad_request(format!(
                "nothing was exported: {} cannot be decoded for the filter; use `odradek consume --output json`",
                format::count(reader.progress().unchecked, "record")
            )));
        }
        Ok(Download::new(lines, memory))
    });
    Ok(worker::read(&console, &caller, permit, work).await?.into_attachment(&format!("{topic}.jsonl")))
}

async fn write_lines(reader: &mut Reader) -> Result<Vec<u8>, Problem> {
    let mut file = Cursor::new(vec![0; MAX_FILE_BYTES].into_boxed_slice());
    let (deadline, mut outcome) = (Instant::now() + TIMEOUT, Ok(()));
    let report = |event: Event<'_>| {
        outcome = match event {
            _ if Instant::now() > deadline => Err(format!("reading takes more than {} s", TIMEOUT.as_secs())),
            Event::Record(record) => write_line(&mut file, record),
            Event::Progress(..) => Ok(()),
        };
        if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    };
    reader.search(report).await?;
    if let skipped @ 1.. = reader.progress().skipped {
        outcome = Err(format!("the brokers have deleted {} of the selection", format::count(skipped, "offset")));
    }
    outcome.map_err(|reason| {
        Problem::bad_request(format!(
            "nothing was exported: {reason}; select fewer records, or use `odradek consume --output json`"
        ))
    })?;
    let length = file.position() as usize;
    let mut bytes = file.into_inner().into_vec();
    bytes.truncate(length);
    Ok(bytes)
}

fn write_line(file: &mut Cursor<Box<[u8]>>, mut record: Record) -> Result<(), String> {
    let header_size = record.headers.iter().find_map(|header| header.value_size);
    if record.key_size.or(record.value_size).or(record.header_count).or(header_size).is_some() {
        return Err(format!("record {} has more than {}", record.id(), format::bytes(MAX_PART_BYTES)));
    }
    record.fields.clear();
    if serde_json::to_writer(&mut *file, &record).is_err() || file.write_all(b"\n").is_err() {
        return Err(format!("the file would have more than {}", format::bytes(MAX_FILE_BYTES)));
    }
    Ok(())
}
