// SPDX-License-Identifier: Apache-2.0
//! Measures the memory that the calling thread allocates.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

thread_local! {
    /// The present and the highest number of bytes since the measurement began.
    static BYTES: Cell<(isize, isize)> = const { Cell::new((0, 0)) };
}

struct Measured;

#[global_allocator]
static ALLOCATOR: Measured = Measured;

fn add(bytes: isize) {
    // Fails while the thread ends.
    let _ = BYTES.try_with(|cell| {
        let (present, highest) = cell.get();
        cell.set((present + bytes, highest.max(present + bytes)));
    });
}

#[allow(unsafe_code)]
// SAFETY: the system allocator does the work, with the arguments of the caller.
unsafe impl GlobalAlloc for Measured {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        add(layout.size().cast_signed());
        // SAFETY: see above.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        add(-layout.size().cast_signed());
        // SAFETY: see above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

/// The result of the work, and the most memory that it has needed at a time.
pub(super) fn peak<T>(work: impl FnOnce() -> T) -> (T, usize) {
    BYTES.set((0, 0));
    let result = work();
    (result, BYTES.get().1.cast_unsigned())
}
