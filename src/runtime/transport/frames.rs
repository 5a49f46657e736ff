//! Cuts what a link reads into frames.
//!
//! A link has a large buffer only under heavy traffic: a gateway has many links, and each gets a large frame
//! occasionally.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

use sensorctl_core::data::congestion::REPORT_INTERVAL;

/// Bytes before a frame, which give its length.
const HEAD: usize = 4;
/// Size of the buffer of a quiet link.
const ROOM_MIN: usize = 1024;
/// Maximum bytes per read, unless a frame is longer.
const ROOM_MAX: usize = 64 * 1024;
/// Bytes that longer frames may take on all links of this process together. Beyond it a link waits before it reads on.
const LONG_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A frame that has been arriving for this long no longer counts as progress, so a peer cannot hold the budget for ever.
const ARRIVAL_MAX: Duration = Duration::from_secs(600);

static LONG_BYTES: Semaphore = Semaphore::const_new(LONG_BYTES_MAX);

/// The frames of a connection.
pub(super) struct Frames<R> {
    read: R,
    buffer: Vec<u8>,
    /// Bytes at the start of the buffer that were already returned as frames.
    taken: usize,
    budget: &'static Semaphore,
    /// The part of the budget that the buffer takes.
    permit: Option<SemaphorePermit<'static>>,
    /// Whether [`Frames::next`] reports a frame that takes long to arrive.
    pub(super) reports_progress: bool,
    /// When the present frame began to arrive, and when its progress is next reported.
    arrival: Option<(Instant, Instant)>,
}

impl<R: AsyncRead + Unpin> Frames<R> {
    pub(super) fn new(read: R) -> Self {
        Self {
            read,
            buffer: Vec::new(),
            taken: 0,
            budget: &LONG_BYTES,
            permit: None,
            reports_progress: false,
            arrival: None,
        }
    }

    /// The content of the next frame; `None` at the end of the connection.
    ///
    /// # Errors
    /// [`io::ErrorKind::InvalidData`] as soon as a frame of more than `bytes_max` is announced, or any I/O error.
    /// [`io::ErrorKind::Interrupted`] reports progress, and the next call goes on with the same frame.
    pub(super) async fn next(&mut self, bytes_max: usize) -> io::Result<Option<&[u8]>> {
        let mut has_read = false;
        loop {
            let waiting = &self.buffer[self.taken..];
            let len = waiting.first_chunk().map_or(0, |head| u32::from_be_bytes(*head) as usize);
            if len > bytes_max {
                let why = format!("frame size too big: {len} bytes, and at most {bytes_max} are allowed");
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
            if waiting.len() >= HEAD + len {
                self.taken += HEAD + len;
                self.arrival = None;
                return Ok(Some(&self.buffer[self.taken - len..self.taken]));
            }
            if has_read && self.take_progress() {
                return Err(io::ErrorKind::Interrupted.into());
            }

            if HEAD + len > self.buffer.capacity().max(ROOM_MAX) {
                self.permit = None;
                self.permit = self.budget.acquire_many((HEAD + len).min(LONG_BYTES_MAX) as u32).await.ok();
            }
            self.make_room(HEAD + len);
            match self.read.read_buf(&mut self.buffer).await {
                Ok(0) => return Ok(None),
                // TLS is interrupted when it has read part of a record.
                Err(error) if error.kind() != io::ErrorKind::Interrupted => return Err(error),
                Ok(_) | Err(_) => has_read = true,
            }
        }
    }

    /// Notes that more of an incomplete frame has come. True if that is to be reported.
    fn take_progress(&mut self) -> bool {
        let now = Instant::now();
        let (began, report_due) = self.arrival.get_or_insert((now, now + REPORT_INTERVAL));

        let is_due = self.reports_progress && *report_due <= now && now < *began + ARRIVAL_MAX;
        if is_due {
            *report_due = now + REPORT_INTERVAL;
        }
        is_due
    }

    /// Discards consumed bytes, and makes room for a frame of `needed` bytes.
    fn make_room(&mut self, needed: usize) {
        let buffered = self.buffer.len();
        let capacity = self.buffer.capacity();
        self.buffer.drain(..std::mem::take(&mut self.taken));
        if self.buffer.is_empty() {
            if capacity != ROOM_MIN {
                self.buffer = Vec::with_capacity(ROOM_MIN);
                self.permit = None;
            }
            return;
        }
        // If the last read has filled the buffer, more is waiting.
        let room = if buffered == capacity { (capacity * 4).min(ROOM_MAX) } else { 0 };
        self.buffer.reserve_exact(room.max(needed) - self.buffer.len());
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::task;

    #[tokio::test]
    async fn fragmented_frames_are_reassembled_and_leave_no_large_buffer() {
        let sizes = [0, 1, ROOM_MIN - 13, 7, ROOM_MIN, 300, 300, 300, 300, 2 * ROOM_MAX, 5, 5000];
        for part_len in [3, 100, ROOM_MIN, 1 << 20] {
            let (mut write, read) = tokio::io::duplex(part_len);
            task::spawn(async move {
                for size in sizes {
                    write.write_u32(size as u32).await.unwrap();
                    write.write_all(&vec![size as u8; size]).await.unwrap();
                }
            });
            let mut frames = Frames::new(read);
            for size in sizes {
                assert_eq!(frames.next(2 * ROOM_MAX).await.unwrap(), Some(&vec![size as u8; size][..]));
            }
            assert_eq!(frames.next(1).await.unwrap(), None);
            assert_eq!(frames.buffer.capacity(), ROOM_MIN);
        }
    }

    #[tokio::test]
    async fn a_long_frame_waits_until_another_link_has_freed_the_budget_and_a_short_one_does_not() {
        static BUDGET: Semaphore = Semaphore::const_new(3 * ROOM_MAX);
        let frame = |size: usize| [&(size as u32).to_be_bytes()[..], &vec![7; size]].concat();
        let (long, short) = (frame(2 * ROOM_MAX), frame(ROOM_MAX - HEAD));
        let [mut first, mut second, mut third] =
            [&long, &long, &short].map(|bytes| Frames { budget: &BUDGET, ..Frames::new(&bytes[..]) });
        assert!(first.next(usize::MAX).await.unwrap().is_some());
        assert!(second.next(usize::MAX).now_or_never().is_none());
        assert!(second.buffer.capacity() <= ROOM_MAX);
        assert!(third.next(usize::MAX).await.unwrap().is_some());
        assert_eq!(first.next(usize::MAX).await.unwrap(), None);
        assert_eq!(second.next(usize::MAX).await.unwrap().map(<[u8]>::len), Some(2 * ROOM_MAX));
    }

    #[tokio::test]
    async fn progress_is_reported_only_for_new_bytes_of_a_slow_frame_from_a_known_peer() {
        for is_known in [true, false] {
            let (mut write, read) = tokio::io::duplex(64);
            let mut frames = Frames { reports_progress: is_known, ..Frames::new(read) };
            let poll = |frames: &mut Frames<_>| {
                let next = frames.next(9).now_or_never()?;
                Some(next.map(|frame| frame.map(<[u8]>::len)).map_err(|error| error.kind()))
            };

            write.write_all(&[0, 0, 0, 3, 1]).await.unwrap();
            assert_eq!(poll(&mut frames), None, "a frame that has just begun");
            frames.arrival = frames.arrival.map(|(began, due)| (began, due - REPORT_INTERVAL));
            assert_eq!(poll(&mut frames), None, "a silent link");

            write.write_all(&[2]).await.unwrap();
            assert_eq!(poll(&mut frames), is_known.then_some(Err(io::ErrorKind::Interrupted)));
            write.write_all(&[3]).await.unwrap();
            assert_eq!(poll(&mut frames), Some(Ok(Some(3))));
        }
    }

    #[tokio::test]
    async fn a_frame_that_is_too_long_is_refused_by_its_length_and_a_cut_one_is_dropped() {
        let bytes: &[u8] = &[0, 0, 1, 0, b'{'];
        assert_eq!(Frames::new(bytes).next(255).await.unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert_eq!(Frames::new(bytes).next(256).await.unwrap(), None);
    }
}
