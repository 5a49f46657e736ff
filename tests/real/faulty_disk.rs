//! Slow, hanging, failing and full disks, which a preloaded library plays.

use std::path::PathBuf;
use std::process::Command;

use crate::harness::Cluster;

/// The file in `FAULTY_DISK` has the milliseconds that each flush takes longer, -1 while flushes hang, -2 while those of
/// the history fail, or -3 while no file of a data directory can get another page.
const LIBRARY: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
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
static int is_below(int fd, const char *folder) {
    char link[64], path[4096] = {0};
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    return readlink(link, path, sizeof path - 1) > 0 && strstr(path, folder);
}
static int flush(long call, int fd) {
    int now;
    while ((now = fault()) == -1) usleep(20000);
    if (now == -2 && is_below(fd, "/history/")) return errno = EIO, -1;
    if (now > 0) usleep(now * 1000);
    return syscall(call, fd);
}
int fsync(int fd) { return flush(SYS_fsync, fd); }
int fdatasync(int fd) { return flush(SYS_fdatasync, fd); }

/* Whether the file lacks room for so many bytes at `at`, or at its position if that is negative. */
static int lacks_room(int fd, off64_t at, size_t length) {
    struct stat64 file;
    if (fstat64(fd, &file) || !S_ISREG(file.st_mode) || !is_below(fd, "/data/") || fault() != -3) return 0;
    if (at < 0) at = fcntl(fd, F_GETFL) & O_APPEND ? file.st_size : lseek64(fd, 0, SEEK_CUR);
    if (at + (off64_t)length <= (file.st_size + 4095) / 4096 * 4096) return 0;
    return errno = ENOSPC, 1;
}
ssize_t write(int fd, const void *bytes, size_t length) {
    return lacks_room(fd, -1, length) ? -1 : syscall(SYS_write, fd, bytes, length);
}
ssize_t pwrite64(int fd, const void *bytes, size_t length, off64_t at) {
    __typeof__(&pwrite64) real = dlsym(RTLD_NEXT, "pwrite64");
    return lacks_room(fd, at, length) ? -1 : real(fd, bytes, length, at);
}
"#;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    None,
    SlowByMs(i32),
    Hangs,
    HistoryFails,
    Full,
}

/// The disk of all gateways of a cluster. It works again once this is dropped.
pub(crate) struct FaultyDisk {
    preload: PathBuf,
    switch: PathBuf,
}

impl FaultyDisk {
    /// Starts a cluster on a disk that works.
    pub(crate) fn start(c: &Cluster) -> Self {
        let [source, preload, switch] = ["disk.c", "disk.so", "fault"].map(|name| c.home.path().join(name));
        std::fs::write(&source, LIBRARY).unwrap();
        let built = Command::new("cc").args(["-shared", "-fPIC", "-o"]).args([&preload, &source]).arg("-ldl").status();
        assert!(built.unwrap().success());

        let disk = Self { preload, switch };
        disk.run(c, &["cluster", "start", "--detach", "--config", &c.file()]);
        disk
    }

    /// Starts the gateway of a cluster of one again.
    pub(crate) fn restart(&self, c: &Cluster) {
        self.run(c, &["cluster", "restart", "gw-1", "--name", "test"]);
    }

    fn run(&self, c: &Cluster, args: &[&str]) {
        let output =
            c.command(args).env("LD_PRELOAD", &self.preload).env("FAULTY_DISK", &self.switch).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    pub(crate) fn set(&self, fault: Fault) {
        let number = match fault {
            Fault::None => 0,
            Fault::SlowByMs(millis) => millis,
            Fault::Hangs => -1,
            Fault::HistoryFails => -2,
            Fault::Full => -3,
        };
        // An empty file would let a flush pass.
        let new = self.switch.with_extension("new");
        std::fs::write(&new, number.to_string()).and_then(|()| std::fs::rename(&new, &self.switch)).unwrap();
    }
}

impl Drop for FaultyDisk {
    fn drop(&mut self) {
        self.set(Fault::None);
    }
}
