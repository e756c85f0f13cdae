// SPDX-License-Identifier: Apache-2.0
//! Decides how many objects a broker builds and stores at a time.
//!
//! Each such object holds a *place*. Memory and [`MAX_UPLOADS`] limit the places, and so does a *window* of bytes that adapts
//! to the link, like the congestion window of TCP. It grows with each quick PUT, and is halved by a timeout.
//!
//! The topics with a failing upload share a lane of their own, which gets at most half of the places. So they can neither
//! take all places nor shrink the window of the other topics, even if each of their requests hangs.

/// The objects that are being built or stored at a time. Memory limits large objects earlier. With 100 ms for each PUT, this
/// number allows 160 small objects a second.
const MAX_UPLOADS: usize = 16;

/// A group of topics whose uploads share a window.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum UploadLane {
    /// The topics whose uploads succeed.
    Healthy,
    /// The topics with a partition whose last upload has failed.
    Failing,
}

/// The right to keep one object in memory. It has to be returned to [`UploadPlaces::release`].
#[derive(Debug)]
#[must_use]
pub struct UploadPlace {
    /// The lane that the object counts against.
    pub lane: UploadLane,
    /// The memory of the object.
    pub bytes: usize,
    /// The lane's number of reductions when the place was taken.
    reductions: u64,
}

#[derive(Clone, Copy, Debug)]
struct Window {
    count: usize,
    bytes: usize,
    /// A further upload may start while `bytes` is below this limit.
    limit_bytes: usize,
    reductions: u64,
}

/// The places of a broker's uploads.
#[derive(Debug)]
pub struct UploadPlaces {
    windows: [Window; 2],
    object_bytes: usize,
    memory_bytes: usize,
}

impl UploadPlaces {
    /// Begins with a window of two full objects, so that one can be built while the other is stored.
    pub fn new(object_bytes: usize, memory_bytes: usize) -> Self {
        let window = Window { count: 0, bytes: 0, limit_bytes: 2 * object_bytes, reductions: 0 };
        Self { windows: [window; 2], object_bytes, memory_bytes }
    }

    /// The memory of all objects.
    pub fn bytes(&self) -> usize {
        self.windows.iter().map(|window| window.bytes).sum()
    }

    /// Whether a further upload may start, while cached footers take `other_bytes` of the memory.
    pub fn has_room(&self, lane: UploadLane, other_bytes: usize) -> bool {
        let count: usize = self.windows.iter().map(|window| window.count).sum();
        let fits = count < MAX_UPLOADS && self.bytes() + other_bytes + self.object_bytes <= self.memory_bytes;
        let own = &self.windows[lane as usize];
        // Footers take up to an eighth of the memory, and a full object up to three eighths.
        let is_within_share = lane == UploadLane::Healthy
            || (own.count < MAX_UPLOADS / 2 && own.bytes + self.object_bytes <= self.memory_bytes / 8 * 3);
        // An object with one huge batch may exceed the memory, but then no further upload starts.
        count == 0 || (fits && (own.count == 0 || (own.bytes < own.limit_bytes && is_within_share)))
    }

    /// Takes a place, after [`Self::has_room`] or in exchange for a released one.
    pub fn take(&mut self, lane: UploadLane, bytes: usize) -> UploadPlace {
        let window = &mut self.windows[lane as usize];
        window.count += 1;
        window.bytes += bytes;
        UploadPlace { lane, bytes, reductions: window.reductions }
    }

    /// Returns a place.
    #[expect(clippy::needless_pass_by_value, reason = "a place must not be released twice")]
    pub fn release(&mut self, place: UploadPlace) {
        let window = &mut self.windows[place.lane as usize];
        window.count -= 1;
        window.bytes -= place.bytes;
    }

    /// Widens the window after a quick PUT. A window that is mostly unused stays, since that PUT proves nothing about it.
    pub fn note_quick_put(&mut self, place: &UploadPlace) {
        let window = &mut self.windows[place.lane as usize];
        if window.bytes >= window.limit_bytes / 2 {
            window.limit_bytes = (window.limit_bytes + place.bytes).min(self.memory_bytes);
        }
    }

    /// Halves the window after a timeout. The PUTs that were running together count as one.
    pub fn note_timeout(&mut self, place: &UploadPlace) {
        let window = &mut self.windows[place.lane as usize];
        if place.reductions == window.reductions {
            window.limit_bytes = window.limit_bytes.min(window.bytes) / 2;
            window.reductions += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::UploadLane::{Failing, Healthy};
    use super::*;

    const OBJECT_BYTES: usize = 100;

    fn fill(places: &mut UploadPlaces, lane: UploadLane, footer_bytes: usize) -> Vec<UploadPlace> {
        std::iter::from_fn(|| places.has_room(lane, footer_bytes).then(|| places.take(lane, OBJECT_BYTES))).collect()
    }

    /// Runs as many PUTs together as the lane allows, lets all end in the same way, and returns their number.
    fn run(places: &mut UploadPlaces, lane: UploadLane, note: fn(&mut UploadPlaces, &UploadPlace)) -> usize {
        let taken = fill(places, lane, 0);
        let count = taken.len();
        for place in &taken {
            note(places, place);
        }
        for place in taken {
            places.release(place);
        }
        count
    }

    #[test]
    fn quick_puts_double_the_parallelism_and_timeouts_halve_it() {
        let mut places = UploadPlaces::new(OBJECT_BYTES, 100 * OBJECT_BYTES);
        assert_eq!([(); 5].map(|()| run(&mut places, Healthy, UploadPlaces::note_quick_put)), [2, 4, 8, 16, 16]);
        assert_eq!([(); 6].map(|()| run(&mut places, Healthy, UploadPlaces::note_timeout)), [16, 8, 4, 2, 1, 1]);
        assert_eq!([(); 2].map(|()| run(&mut places, Healthy, UploadPlaces::note_quick_put)), [1, 2]);
    }

    #[test]
    fn failing_topics_leave_a_place_to_the_others_with_any_memory() {
        for memory_bytes in [272, 400, 800, 100 * OBJECT_BYTES] {
            let mut places = UploadPlaces::new(OBJECT_BYTES, memory_bytes);
            for _ in 0..5 {
                run(&mut places, Failing, UploadPlaces::note_quick_put);
            }
            assert!(!fill(&mut places, Failing, 0).is_empty());
            assert!(places.has_room(Healthy, memory_bytes / 8), "{memory_bytes}");
        }
    }
}
