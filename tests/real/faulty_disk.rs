//! Slow, hanging and full disks, which a preloaded library plays.

use std::path::PathBuf;
use std::process::Command;

use crate::harness::Cluster;

/// The file in `FAULTY_DISK` has the milliseconds that each flush takes longer, -1 while flushes hang, or -2 while those
/// of the history fail.
const LIBRARY: &str = r#"
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>
static int fault(void) {
    int number = 0;
    FILE *file = fopen(getenv("FAULTY_DISK"), "r");
    if (!file) return 0;
    if (fscanf(file, "%d", &number) != 1) number = 0;
    fclose(file);
    return number;
}
static int is_of_history(int fd) {
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/history/");
}
static int flush(long call, int fd) {
    int now;
    while ((now = fault()) == -1) usleep(20000);
    if (now == -2 && is_of_history(fd)) return errno = ENOSPC, -1;
    if (now > 0) usleep(now * 1000);
    return syscall(call, fd);
}
int fsync(int fd) { return flush(SYS_fsync, fd); }
int fdatasync(int fd) { return flush(SYS_fdatasync, fd); }
"#;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    None,
    SlowByMs(i32),
    Hangs,
    HistoryFull,
}

/// The disk of all gateways of a cluster. It works again once this is dropped.
pub(crate) struct FaultyDisk(PathBuf);

impl FaultyDisk {
    /// Starts a cluster on a disk that works.
    pub(crate) fn start(c: &Cluster) -> Self {
        let [source, library, switch] = ["disk.c", "disk.so", "fault"].map(|name| c.home.path().join(name));
        std::fs::write(&source, LIBRARY).unwrap();
        let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&library, &source]).status();
        assert!(built.unwrap().success());

        let mut start = c.command(&["cluster", "start", "--detach", "--config", &c.file()]);
        assert!(start.env("LD_PRELOAD", &library).env("FAULTY_DISK", &switch).output().unwrap().status.success());
        Self(switch)
    }

    pub(crate) fn set(&self, fault: Fault) {
        let number = match fault {
            Fault::None => 0,
            Fault::SlowByMs(millis) => millis,
            Fault::Hangs => -1,
            Fault::HistoryFull => -2,
        };
        std::fs::write(&self.0, number.to_string()).unwrap();
    }
}

impl Drop for FaultyDisk {
    fn drop(&mut self) {
        self.set(Fault::None);
    }
}
