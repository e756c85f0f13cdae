// SPDX-License-Identifier: Apache-2.0
//! The floor of reading: a thread for each connection answers Fetch with `sendfile`. It also answers ApiVersions and Metadata, so
//! that librdkafka can read from it, since the cost of sending depends on how the client receives.

use crate::machine::{join, pin_this_thread, thread_cpu_seconds};
use crate::raw::fetch::{FetchResponse, FloorLog};
use crate::raw::sockets::Socket;
use anyhow::{Result, bail, ensure};
use odradek_harness::codec::{FrameReader, FrameWriter};
use rustix::net::SendFlags;
use std::io::{ErrorKind, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::Range;
use std::time::Duration;

/// The pause between looks for a new connection, and before an empty response.
const PAUSE: Duration = Duration::from_millis(20);

/// Serves a topic while `client` runs, which gets the address. Returns the processor time of the server in seconds.
pub(super) fn serve(
    topic: &str,
    logs: &[FloorLog],
    processors: Option<&Range<usize>>,
    client: impl FnOnce(&str) -> Result<()> + Send,
) -> Result<f64> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    listener.set_nonblocking(true)?;
    let address = listener.local_addr()?.to_string();
    std::thread::scope(|scope| {
        let (client, mut servers) = (scope.spawn(|| client(&address)), Vec::new());
        while !client.is_finished() {
            match listener.accept() {
                Ok((stream, _)) => servers.push(scope.spawn(move || {
                    processors.map(pin_this_thread).transpose()?;
                    match serve_connection(stream, topic, logs) {
                        Err(error) if !is_disconnect(&error) => Err(error),
                        _ => thread_cpu_seconds(),
                    }
                })),
                Err(error) if error.kind() == ErrorKind::WouldBlock => std::thread::sleep(PAUSE),
                Err(error) => return Err(error.into()),
            }
        }
        let seconds = servers.into_iter().map(join).sum::<Result<f64>>()?;
        join(client).map(|()| seconds)
    })
}

/// A consumer closes its connection while its last Fetch is in flight.
fn is_disconnect(error: &anyhow::Error) -> bool {
    let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
    matches!(kind, Some(ErrorKind::BrokenPipe | ErrorKind::ConnectionReset))
}

fn serve_connection(stream: TcpStream, topic: &str, logs: &[FloorLog]) -> Result<()> {
    let (port, mut socket) = (stream.local_addr()?.port(), Socket::new(stream, 4_096)?);
    while socket.receive()? {
        for request in socket.frames() {
            let mut header = FrameReader(request);
            let (_size, api_key, version) = (header.int32()?, header.int16()?, header.int16()?);
            let response = FrameWriter::response(header.int32()?);
            let response = match (api_key, version) {
                (1, 4) => {
                    send_batches(&socket.stream, FetchResponse::new(request, logs)?)?;
                    continue;
                }
                // Metadata: broker 0 is the controller, and the only replica of each partition.
                (3, 1) => {
                    let brokers = response.int32(1).int32(0).string("127.0.0.1").int32(port.into()).int16(-1).int32(0);
                    brokers
                        .int32(1)
                        .int16(0)
                        .string(topic)
                        .boolean(false)
                        .array(0..logs.len() as i32, |frame, index| {
                            frame.int16(0).int32(index).int32(0).int32(1).int32(0).int32(1).int32(0)
                        })
                }
                // ApiVersions. librdkafka reads batches of format 2 only from a broker that also lists Produce.
                (18, 3) => {
                    let put = |frame: FrameWriter, (key, max)| frame.int16(key).int16(0).int16(max).no_tags();
                    let apis = [(0, 3), (1, 4), (3, 1), (18, 3)];
                    apis.into_iter().fold(response.int16(0).compact_length(apis.len()), put).int32(0).no_tags()
                }
                _ => bail!("the floor does not serve version {version} of API {api_key}"),
            };
            (&socket.stream).write_all(&response.finish())?;
        }
    }
    Ok(())
}

fn send_batches(mut stream: &TcpStream, response: FetchResponse<'_>) -> Result<()> {
    if response.is_empty() {
        std::thread::sleep(PAUSE);
    }
    for (header, file, mut range) in response.parts {
        let flags = if range.is_empty() { SendFlags::empty() } else { SendFlags::MORE };
        let sent = rustix::net::send(stream, &header, flags).map_err(std::io::Error::from)?;
        stream.write_all(&header[sent..])?;
        while !range.is_empty() {
            let length = (range.end - range.start) as usize;
            ensure!(rustix::fs::sendfile(stream, file, Some(&mut range.start), length)? > 0, "a log is truncated");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::batch::{Batch, Codec};

    #[test]
    fn librdkafka_reads_all_records_from_the_floor() {
        let (folder, batch) =
            (odradek_harness::TestFolder::create().unwrap(), Batch::new(62, 1_024, Codec::None).unwrap());
        let logs = ["0", "1"].map(|name| FloorLog::create(&folder.path().join(name), &batch, 20).unwrap());
        serve("t", &logs, None, |address| crate::load::consume(address, "t", 2, 2 * 20 * 62).map(drop)).unwrap();
    }
}
