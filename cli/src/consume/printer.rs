// SPDX-License-Identifier: Apache-2.0
//! Prints the jobs of a queue, and counts those that the reader of the output has taken.
//!
//! A successful write to a pipe proves nothing, because the reader may exit without reading. A reader such as `head -1`
//! also reads everything that the pipe holds, and discards all but one line. The pipe therefore holds one job at a time,
//! and that job counts as printed only when the pipe is empty again.
use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use rustix::io::ioctl_fionread;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// No event reports an empty pipe, so the thread polls it. The first pause lets a waiting reader wake up, and the pauses
/// then double until a busy reader causes only 100 checks a second.
const FIRST_PAUSE: Duration = Duration::from_micros(10);
const MAX_PAUSE: Duration = Duration::from_millis(10);

/// Prints on its own thread, so that a blocked output does not stop heartbeats and renewals. After it is dropped, no further
/// job is printed.
pub(super) struct Printer {
    printed: Arc<AtomicUsize>,
    outcome: oneshot::Receiver<io::Result<()>>,
}

impl Printer {
    pub(super) fn start(texts: Vec<Vec<u8>>) -> io::Result<Self> {
        let out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let (printed, (sender, outcome)) = (Arc::new(AtomicUsize::new(0)), oneshot::channel());
        let counter = Arc::clone(&printed);
        // A blocked write cannot be cancelled, so the thread is left behind when the command ends.
        thread::Builder::new().spawn(move || {
            let result = print(out, &texts, &counter, || sender.is_closed());
            _ = sender.send(result);
        })?;
        Ok(Self { printed, outcome })
    }

    /// The number of texts that the reader has taken so far.
    pub(super) fn printed(&self) -> usize {
        self.printed.load(Ordering::SeqCst)
    }

    /// Returns the outcome if printing ends within `wait`. Must not be called again after that.
    pub(super) async fn finish_within(&mut self, wait: Duration) -> Option<io::Result<()>> {
        let received = timeout(wait, &mut self.outcome).await.ok()?;
        Some(received.unwrap_or_else(|error| Err(io::Error::other(error))))
    }
}

fn print(mut out: File, texts: &[Vec<u8>], printed: &AtomicUsize, is_cancelled: impl Fn() -> bool) -> io::Result<()> {
    let is_pipe = out.metadata()?.file_type().is_fifo();
    for text in texts {
        out.write_all(text)?;
        let mut pause = FIRST_PAUSE;
        while is_pipe && !is_cancelled() && ioctl_fionread(&out)? > 0 {
            thread::park_timeout(pause);
            pause = (2 * pause).min(MAX_PAUSE);
        }
        if is_cancelled() {
            break;
        }
        printed.fetch_add(1, Ordering::SeqCst);
    }
    Ok(())
}
