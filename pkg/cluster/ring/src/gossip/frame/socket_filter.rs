//! A kernel socket filter (BPF) that drops datagrams that are not gossip.
//!
//! Reading 100,000 such datagrams a second takes half a CPU. One in 16 passes, so that they are
//! still counted and logged. Datagrams that may come from a later version pass as well.
//!
//! Instructions: <https://docs.kernel.org/networking/filter.html>.

use std::io;

use socket2::{SockFilter, SockRef};
use tokio::net::UdpSocket;

use super::{HEADER, MAX_PARTS, TAG, VERSION};

/// The length of the UDP header, which the filter sees before the datagram.
const UDP_HEADER: u32 = 8;
/// The highest version number that may belong to a later version.
const LAST_VERSION: u32 = 15;
/// A sixteenth of all 32-bit numbers.
const ONE_IN_16: u32 = u32::MAX / 16;

const LOAD_LENGTH: u16 = 0x80;
const LOAD_WORD: u16 = 0x20;
const LOAD_BYTE: u16 = 0x30;
const COPY: u16 = 0x07;
const IF_EQUAL: u16 = 0x15;
const IF_GREATER: u16 = 0x25;
const IF_AT_LEAST: u16 = 0x35;
const IF_AT_LEAST_COPY: u16 = 0x3d;
const END: u16 = 0x06;
/// The offset at which a load returns a random number.
const RANDOM: u32 = 0xffff_f038;

/// Attaches the filter to a socket.
///
/// # Errors
///
/// The error of the system. Without the filter the socket receives all datagrams.
pub(crate) fn attach(socket: &UdpSocket) -> io::Result<()> {
    let (head, tail, parts) = (HEADER as u32, TAG as u32, MAX_PARTS as u32);
    let step = SockFilter::new;
    // The two numbers of a condition are the instructions to skip if it is true, and if it is
    // false.
    SockRef::from(socket).attach_filter(&[
        step(LOAD_LENGTH, 0, 0, 0),
        step(IF_AT_LEAST, 0, 12, UDP_HEADER + head + tail),
        step(LOAD_BYTE, 0, 0, UDP_HEADER),
        step(IF_EQUAL, 0, 7, VERSION.into()),
        step(LOAD_BYTE, 0, 0, UDP_HEADER + 1),
        step(IF_GREATER, 8, 0, 1),
        step(LOAD_BYTE, 0, 0, UDP_HEADER + head - 1),
        step(IF_GREATER, 6, 0, parts),
        step(COPY, 0, 0, 0),
        step(LOAD_BYTE, 0, 0, UDP_HEADER + head - 2),
        step(IF_AT_LEAST_COPY, 3, 5, 0),
        // Another version.
        step(IF_EQUAL, 2, 0, 0),
        step(IF_GREATER, 1, 0, LAST_VERSION),
        step(END, 0, 0, u32::MAX),
        // Not gossip: one in 16 passes.
        step(LOAD_WORD, 0, 0, RANDOM),
        step(IF_GREATER, 1, 0, ONE_IN_16),
        step(END, 0, 0, u32::MAX),
        step(END, 0, 0, 0),
    ])
}
