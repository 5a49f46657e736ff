//! A process that copies bytes from one connection to others, and does nothing else.
//!
//! Three of them, linked as three gateways are, show how much of a gateway's time is the kernel's.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};

use crate::systems::connect;

/// Listens at the first address, and copies what its first client sends to all other addresses until that client leaves.
pub fn run(mut addrs: impl Iterator<Item = String>) -> io::Result<()> {
    let listener = TcpListener::bind(addrs.next().ok_or(io::ErrorKind::InvalidInput)?)?;
    let mut targets: Vec<TcpStream> =
        addrs.map(|addr| connect(&addr).map_err(io::Error::other)).collect::<io::Result<_>>()?;
    let (mut source, _) = listener.accept()?;
    let mut bytes = [0; 4096];
    loop {
        match source.read(&mut bytes)? {
            0 => return Ok(()),
            len => targets.iter_mut().try_for_each(|target| target.write_all(&bytes[..len]))?,
        }
    }
}
