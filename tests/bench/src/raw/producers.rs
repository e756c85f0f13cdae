// SPDX-License-Identifier: Apache-2.0
//! Connections that each repeat one Produce request, on one thread: as fast as the server responds, or on a schedule.

use super::batch::Batch;
use super::messages::{CORRELATION_ID, ResponseChecker, produce_request};
use super::sockets::{Poller, Socket};
use anyhow::{Context, Result};
use odradek_harness::Random;
use std::collections::VecDeque;
use std::io::Write;
use std::net::TcpStream;
use std::num::NonZeroU64;
use std::ops::Range;
use std::time::{Duration, Instant};

/// One connection.
pub(crate) struct Producer {
    socket: Socket,
    request: Vec<u8>,
    checker: ResponseChecker,
    /// When each request without a response was due. At most the requests of one round.
    in_flight: VecDeque<Instant>,
}

impl Producer {
    /// Its request has `batch` for each of the partitions.
    pub(crate) fn new(stream: TcpStream, topic: &str, partitions: Range<i32>, batch: &Batch) -> Result<Self> {
        Ok(Self {
            // A response has 30 bytes for each partition.
            socket: Socket::new(stream, 1_024 + 30 * partitions.len())?,
            request: produce_request(topic, partitions.clone(), &batch.bytes),
            checker: ResponseChecker::new(partitions, batch.records),
            in_flight: VecDeque::new(),
        })
    }

    pub(crate) fn request_bytes(&self) -> usize {
        self.request.len()
    }

    /// Sends one request and waits for its response.
    pub(crate) fn produce(&mut self) -> Result<()> {
        self.send(Instant::now())?;
        while !self.in_flight.is_empty() {
            self.receive(&mut Vec::new())?;
        }
        Ok(())
    }

    fn send(&mut self, due: Instant) -> Result<()> {
        let id = self.checker.count + self.in_flight.len() as i32;
        self.request[CORRELATION_ID].copy_from_slice(&id.to_be_bytes());
        self.in_flight.push_back(due);
        Ok(self.socket.stream.write_all(&self.request)?)
    }

    fn receive(&mut self, latencies: &mut Vec<Duration>) -> Result<()> {
        for response in self.socket.receive_responses()? {
            self.checker.check(response)?;
            latencies.push(self.in_flight.pop_front().context("a response without a request")?.elapsed());
        }
        Ok(())
    }
}

/// When a connection sends a request.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Pace {
    /// Closed loop: whenever it has fewer requests in flight than this.
    InFlight(usize),
    /// Open loop: in this interval, regardless of responses. A latency begins when the request is due, so a stall counts
    /// for each request that it delays (no coordinated omission).
    Every(Duration),
}

/// Sends requests for `duration`, but at most `max_requests`, and waits for all responses. Returns the latency of each.
pub(crate) fn run(
    producers: &mut [Producer],
    pace: Pace,
    duration: Duration,
    max_requests: usize,
) -> Result<Vec<Duration>> {
    let mut poller = Poller::new(producers.iter().map(|producer| &producer.socket))?;
    let (begun, mut sent, mut latencies) = (Instant::now(), 0, Vec::new());
    let window = match pace {
        Pace::InFlight(window) => window,
        Pace::Every(interval) => {
            // By default the kernel may end a wait 50 µs late.
            rustix::thread::set_current_timer_slack(NonZeroU64::new(1_000))?;
            let schedule = schedule(producers.len(), interval).take_while(|(due, _)| *due < duration);
            for (due, index) in schedule.take(max_requests) {
                while poller.is_readable_within(due.saturating_sub(begun.elapsed()))? {
                    poller.wait()?.try_for_each(|readable| producers[readable].receive(&mut latencies))?;
                    if begun.elapsed() >= due {
                        break;
                    }
                }
                producers[index].send(begun + due)?;
                sent += 1;
            }
            rustix::thread::set_current_timer_slack(None)?;
            0
        }
    };
    let fill_window = |producer: &mut Producer, sent: &mut usize| -> Result<()> {
        while producer.in_flight.len() < window && *sent < max_requests && begun.elapsed() < duration {
            producer.send(Instant::now())?;
            *sent += 1;
        }
        Ok(())
    };
    producers.iter_mut().try_for_each(|producer| fill_window(producer, &mut sent))?;
    while latencies.len() < sent {
        for index in poller.wait()? {
            producers[index].receive(&mut latencies)?;
            fill_window(&mut producers[index], &mut sent)?;
        }
    }
    Ok(latencies)
}

/// The times of the requests, each with its connection. The phases are random, like those of independent clients.
fn schedule(connections: usize, interval: Duration) -> impl Iterator<Item = (Duration, usize)> {
    let mut random = Random::new(1);
    let mut phase = || Duration::from_nanos(random.between(0, interval.as_nanos() as u64));
    let mut phases: Vec<_> = (0..connections).map(|index| (phase(), index)).collect();
    phases.sort_unstable();
    let requests = phases.into_iter().cycle().enumerate();
    requests.map(move |(number, (phase, index))| (interval * (number / connections) as u32 + phase, index))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raw::batch::Codec;
    use crate::raw::messages::serve_produce;
    use std::net::{Ipv4Addr, TcpListener};

    #[test]
    fn a_stall_counts_for_each_request_of_an_open_loop() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let producer = Producer::new(stream, "t", 0..1, &Batch::new(1, 100, Codec::None).unwrap()).unwrap();
        let server = std::thread::spawn(move || {
            let mut socket = Socket::new(listener.accept().unwrap().0, 300).unwrap();
            let mut responses = Vec::new();
            while responses.len() < 10 && socket.receive().unwrap() {
                for request in socket.frames() {
                    responses.push(serve_produce(request, |_, _| Ok(responses.len() as i64)).unwrap());
                }
            }
            socket.stream.write_all(&responses.concat()).unwrap();
        });
        let interval = Duration::from_millis(2);
        let latencies = run(&mut [producer], Pace::Every(interval), interval * 10, usize::MAX).unwrap();
        server.join().unwrap();
        assert_eq!(latencies.len(), 10);
        assert!(
            (0..).zip(latencies.iter().rev()).all(|(later, latency)| *latency >= interval * later),
            "{latencies:?}"
        );
    }
}
