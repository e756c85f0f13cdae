// SPDX-License-Identifier: Apache-2.0
//! The two system calls for Linux's page cache that rustix does not offer.
#![allow(unsafe_code)]

use libc::{c_long, c_ulong};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// The number of `cachestat` (Linux 6.5), which is the same on x86-64 and ARM.
const SYS_CACHESTAT: c_long = 451;

/// Whether every page of the range is in the page cache or is being read into it.
///
/// Returns `None` if the kernel lacks or forbids the call. It also does so if no page is counted, because a stacked file
/// system caches its pages under another file.
pub(super) fn contains(file: &File, offset: u64, len: usize) -> Option<bool> {
    let last = offset + len.checked_sub(1)? as u64;
    let (range, mut counts, flags): ([u64; 2], [u64; 5], c_long) = ([offset, len as u64], [0; 5], 0);
    let descriptor = c_long::from(file.as_raw_fd());
    // SAFETY: the kernel reads a `cachestat_range` and writes a `cachestat`, which consist of two and five `u64`.
    let result = unsafe { libc::syscall(SYS_CACHESTAT, descriptor, range.as_ptr(), counts.as_mut_ptr(), flags) };
    // SAFETY: the call has no preconditions.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as u64;
    let (cached, pages) = (counts[0], last / page_bytes - offset / page_bytes + 1);
    (result == 0 && cached > 0).then_some(cached >= pages)
}

/// Appends at most `len` bytes to `buffer` with one read, which fails with `WouldBlock` instead of waiting for the device.
/// Unlike rustix's `preadv2`, it does not need the buffer to be zeroed first.
pub(super) fn read(file: &File, buffer: &mut Vec<u8>, len: usize, offset: u64) -> io::Result<usize> {
    buffer.reserve_exact(len);
    let slices = [libc::iovec { iov_base: buffer.spare_capacity_mut()[..len].as_mut_ptr().cast(), iov_len: len }];
    let (descriptor, flags) = (c_long::from(file.as_raw_fd()), c_long::from(libc::RWF_NOWAIT));
    // A 64-bit kernel takes the whole offset from `low`.
    let (low, high) = (offset as c_ulong, (offset >> 32) as c_ulong);
    // SAFETY: the kernel writes at most `len` bytes, into spare capacity of that length.
    let result =
        unsafe { libc::syscall(libc::SYS_preadv2, descriptor, slices.as_ptr(), slices.len(), low, high, flags) };
    let read = usize::try_from(result).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: the kernel has initialised the first `read` bytes of the spare capacity.
    unsafe { buffer.set_len(buffer.len() + read) };
    Ok(read)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::FileExt;

    #[test]
    fn a_missing_page_between_cached_ones_is_noticed() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(b"first", 0).unwrap();
        file.write_all_at(b"last", 8 << 20).unwrap();
        assert_ne!(contains(&file, 1, 4), Some(false));
        assert_ne!(contains(&file, 1, 8 << 20), Some(true));
    }
}
