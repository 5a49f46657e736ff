//! The hybrid clock's watermark, which rises every second or two and is persisted once a minute.
//!
//! No stamp is issued above the watermark, and a gateway starts above it. The persisted watermark is a *far* one, a
//! minute ahead, stored with the exact watermark and the machine's uptime. Within one boot these bound how far the
//! watermark can have advanced, and a gateway whose process died starts at that bound. After a reboot it starts at the
//! far watermark. The first watermark after a start is persisted as it is, so that quick restarts do not add up the slack
//! of these bounds.
//!
//! Invariant: a gateway never starts below a watermark that was acknowledged as durable.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::storage::change::{Change, TableId};
use crate::storage::tables;
use crate::storage::tables::{Corrupt, seal, unseal};
use sensorctl_core::data::hlc::Hlc;

/// How far the far watermark is ahead of the exact one.
const LEAD: Duration = Duration::from_secs(60);
/// How far watermarks may outrun the time since the last write. More means that the wall clock was set forward.
const SLACK: Duration = Duration::from_secs(1);

/// An instant within one boot of the machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Moment {
    /// The boot id.
    boot: String,
    /// Milliseconds since boot, including suspend.
    ms: u64,
}

impl Moment {
    /// `None` if the system does not provide it.
    #[cfg(target_os = "linux")]
    fn now() -> Option<Self> {
        // See proc(5) on boot_id, and clock_gettime(2).
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?.trim().to_owned();
        Some(Self { boot, ms: since_boot_ms()? })
    }

    #[cfg(not(target_os = "linux"))]
    fn now() -> Option<Self> {
        None
    }

    /// The time since an earlier instant of the same boot.
    fn since(&self, earlier: &Self) -> Option<Duration> {
        if self.boot != earlier.boot {
            return None;
        }
        let ms = self.ms.checked_sub(earlier.ms)?;
        Some(Duration::from_millis(ms))
    }
}

#[cfg(target_os = "linux")]
fn since_boot_ms() -> Option<u64> {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Some(time.tv_sec as u64 * 1000 + time.tv_nsec as u64 / 1_000_000)
}

/// An exact watermark, and when it was written.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Near {
    at: Moment,
    mark: Hlc,
}

impl Near {
    /// The highest watermark that may have been accepted by `now` without another write.
    fn bound(&self, now: &Moment) -> Option<Hlc> {
        Some(Hlc::new(self.mark.wall() + now.since(&self.at)? + SLACK, 0))
    }
}

/// A store's watermarks.
#[derive(Debug, Default)]
pub(super) struct Watermarks {
    /// The newest watermark, persisted or not.
    newest: Hlc,
    far: Hlc,
    near: Option<Near>,
}

impl Watermarks {
    /// Accepts a watermark, and adds the changes that must be durable first: usually none.
    pub(super) fn take(&mut self, mark: Hlc, changes: &mut Vec<Change<'_>>) {
        self.take_at(Moment::now(), mark, changes);
    }

    /// Like `take`, at the moment `now`. Returns true if something has to be written.
    fn take_at(&mut self, now: Option<Moment>, mark: Hlc, changes: &mut Vec<Change<'_>>) -> bool {
        self.newest = mark;
        if self.far == Hlc::ZERO {
            self.persist(mark, None, changes);
            return true;
        }
        // Correcting a clock that was far ahead lowers its watermarks.
        let is_below_far = mark <= self.far && self.far <= lead(mark);
        let is_expected = match (&self.near, &now) {
            (Some(near), Some(now)) => near.bound(now).is_some_and(|bound| mark <= bound),
            _ => true,
        };
        let is_covered = is_below_far && is_expected;
        if !is_covered {
            self.renew(now, changes);
        }
        !is_covered
    }

    /// Piggybacks fresh watermarks on another write if half of the lead is used up.
    pub(crate) fn piggyback(&mut self, changes: &mut Vec<Change<'_>>) {
        if self.far > self.newest && self.far.wall() < self.newest.wall() + LEAD / 2 {
            self.renew(Moment::now(), changes);
        }
    }

    fn renew(&mut self, now: Option<Moment>, changes: &mut Vec<Change<'_>>) {
        self.persist(lead(self.newest), now.map(|at| Near { at, mark: self.newest }), changes);
    }

    fn persist(&mut self, far: Hlc, near: Option<Near>, changes: &mut Vec<Change<'_>>) {
        self.far = far;
        self.near = near;
        changes.push(Change::put(TableId::Meta, tables::CLOCK_MARK.as_bytes(), seal(&self.far)));
        changes.push(match &self.near {
            Some(near) => Change::put(TableId::Meta, tables::CLOCK_NEAR.as_bytes(), seal(near)),
            None => Change::remove(TableId::Meta, tables::CLOCK_NEAR.as_bytes()),
        });
    }

    /// The starting watermark, from the stored ones.
    ///
    /// # Errors
    /// [`Corrupt`] if the far mark is corrupt.
    pub(super) fn recover(far: Option<&[u8]>, near: Option<&[u8]>) -> Result<Option<Hlc>, Corrupt> {
        let far: Option<Hlc> = far.map(|far| unseal("clock mark", far)).transpose()?;
        let near: Option<Near> = near.and_then(|near| unseal("near clock mark", near).ok());
        let bound = near.zip(Moment::now()).and_then(|(near, now)| near.bound(&now));
        Ok(far.map(|far| bound.map_or(far, |bound| bound.min(far))))
    }
}

fn lead(mark: Hlc) -> Hlc {
    Hlc::new(mark.wall() + LEAD, 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::time::Wall;

    fn at(seconds: u64) -> Hlc {
        Hlc::new(Wall::from_millis(seconds * 1000), 0)
    }

    fn moment(seconds: u64) -> Option<Moment> {
        Some(Moment { boot: "this run".to_owned(), ms: seconds * 1000 })
    }

    #[test]
    fn the_persisted_watermark_is_an_upper_bound_and_rarely_written() {
        let mut marks = Watermarks::default();
        let mut needs_write = |second| marks.take_at(moment(second - 90), at(second), &mut Vec::new());
        assert_eq!((100..300).filter(|second| needs_write(*second)).collect::<Vec<u64>>(), [100, 101, 162, 223, 284]);
        assert!(needs_write(250), "a mark that is taken back takes the far one with it");
    }

    #[test]
    fn a_forward_clock_jump_is_persisted() {
        let mut marks = Watermarks::default();
        let mut changes = Vec::new();
        marks.take_at(moment(9), at(99), &mut Vec::new());
        assert!(marks.take_at(moment(10), at(100), &mut changes));
        assert!(!marks.take_at(moment(20), at(111), &mut changes));
        assert!(marks.take_at(moment(21), at(113), &mut changes));
        assert!(!marks.take_at(moment(22), at(114), &mut changes));
        assert_eq!(changes.len(), 4);
    }

    #[test]
    fn watermarks_piggyback_on_other_writes_before_they_expire() {
        let mut marks = Watermarks::default();
        let mut changes = Vec::new();
        marks.piggyback(&mut changes);
        assert!(changes.is_empty());
        marks.take_at(None, at(99), &mut changes);
        marks.piggyback(&mut changes);
        assert_eq!((marks.far, &marks.near), (at(99), &None), "a restart begins exactly at the first watermark");
        marks.take_at(None, at(100), &mut changes);
        marks.take_at(None, at(140), &mut changes);
        marks.piggyback(&mut changes);
        assert_eq!(marks.far, at(200));
    }

    #[test]
    fn a_restart_without_reboot_resumes_just_above_the_last_watermark() {
        let far = seal(&at(70));
        let start = |at: Moment| {
            let near = seal(&Near { at, mark: Hlc::new(Wall::from_millis(10_000), 0) });
            Watermarks::recover(Some(&far), Some(&near)).unwrap().unwrap()
        };
        assert_eq!(start(Moment { boot: "another run".into(), ms: 0 }), at(70));
        if let Some(now) = Moment::now() {
            assert!((at(11)..at(20)).contains(&start(now.clone())));
            assert_eq!(start(Moment { ms: now.ms - 60_000, ..now.clone() }), at(70), "never above the far one");
            assert_eq!(start(Moment { ms: now.ms + 60_000, ..now }), at(70), "a moment that has not been");
        }
        assert_eq!(Watermarks::recover(Some(&far), Some(b"rubbish!!")).unwrap(), Some(at(70)));
        assert!(Watermarks::recover(Some(b"rubbish!!"), None).is_err());
    }
}
