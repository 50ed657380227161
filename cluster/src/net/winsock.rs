//! A socket option of Windows that neither tokio nor `socket2` offers.

#![allow(unsafe_code)]

use std::io;
use std::os::windows::io::AsRawSocket as _;
use std::ptr::null_mut;

use tokio::net::TcpSocket;
use windows_sys::Win32::Networking::WinSock::{
    SIO_TCP_INITIAL_RTO, SOCKET, TCP_INITIAL_RTO_NO_SYN_RETRANSMISSIONS,
    TCP_INITIAL_RTO_PARAMETERS, WSAIoctl,
};

/// Keeps the system's estimate of the round-trip time.
const UNSPECIFIED_RTT: u16 = u16::MAX;

/// Makes a connection attempt fail at the first refusal.
///
/// Windows otherwise retries for two seconds, which is too late for crash detection. A lost SYN now
/// fails the attempt too, but as a timeout, and every dialer retries by itself. See
/// <https://learn.microsoft.com/en-us/windows/win32/winsock/sio-tcp-initial-rto>.
pub(super) fn disable_syn_retransmissions(socket: &TcpSocket) -> io::Result<()> {
    let parameters = TCP_INITIAL_RTO_PARAMETERS {
        Rtt: UNSPECIFIED_RTT,
        MaxSynRetransmissions: TCP_INITIAL_RTO_NO_SYN_RETRANSMISSIONS as u8,
    };
    let mut output_bytes = 0;
    // SAFETY: the socket is open and the input has the given size. The call is not overlapped, so
    // it keeps no pointer.
    let status = unsafe {
        WSAIoctl(
            socket.as_raw_socket() as SOCKET,
            SIO_TCP_INITIAL_RTO,
            (&raw const parameters).cast(),
            size_of_val(&parameters) as u32,
            null_mut(),
            0,
            &raw mut output_bytes,
            null_mut(),
            None,
        )
    };
    match status {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
