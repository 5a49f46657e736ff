//! What the kernel has measured on a TCP connection.

use std::os::fd::BorrowedFd;
use std::time::Duration;

/// The figures of one connection, since it was opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TcpInfo {
    /// The smoothed round trip.
    pub round_trip: Duration,
    /// The segments with data that this end has sent, including repetitions.
    pub segments: u32,
    pub retransmitted: u32,
}

#[cfg(target_os = "linux")]
pub(super) fn of(socket: BorrowedFd<'_>) -> Option<TcpInfo> {
    use std::os::fd::AsRawFd as _;

    // SAFETY: `tcp_info` has only integers, for which zero is valid. An older kernel leaves its end at zero.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut length = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the descriptor is open, and the kernel writes at most `length` bytes to `info`.
    let outcome = unsafe {
        libc::getsockopt(socket.as_raw_fd(), libc::IPPROTO_TCP, libc::TCP_INFO, (&raw mut info).cast(), &raw mut length)
    };

    (outcome == 0).then(|| TcpInfo {
        round_trip: Duration::from_micros(info.tcpi_rtt.into()),
        segments: info.tcpi_data_segs_out,
        retransmitted: info.tcpi_total_retrans,
    })
}

#[cfg(not(target_os = "linux"))]
pub(super) fn of(_: BorrowedFd<'_>) -> Option<TcpInfo> {
    None
}
