// SPDX-License-Identifier: Apache-2.0
//! Configures tokio's runtime and the limit of open files.
use std::io;

use rustix::process::{Resource, getrlimit, setrlimit};

/// Builds a runtime with `workers` threads, by default one per core that the process may use.
///
/// # Errors
/// Fails if the operating system cannot provide the runtime's resources, such as file descriptors.
pub fn runtime(workers: Option<usize>) -> io::Result<tokio::runtime::Runtime> {
    builder(workers).build()
}

/// The builder of such a runtime.
pub(crate) fn builder(workers: Option<usize>) -> tokio::runtime::Builder {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if let Some(workers) = workers {
        builder.worker_threads(workers);
    }
    builder
        .thread_name("serve")
        // Four times the measured maximum of all request handlers.
        .thread_stack_size(512 * 1024)
        // Blocking calls are disk I/O; more threads would only queue at the disk.
        .max_blocking_threads(16)
        .enable_all();
    builder
}

/// Raises the soft limit of open files to the hard limit and returns it.
pub fn raise_open_files() -> u64 {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        let before = limit;
        limit.current = limit.maximum;
        if setrlimit(Resource::Nofile, limit).is_err() {
            limit = before;
        }
    }
    limit.current.unwrap_or(1 << 20)
}
