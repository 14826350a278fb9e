//! Binds a port, on both IPv4 and IPv6 if its address is `[::]`.
//!
//! Always true: `[::]` accepts IPv4, whatever the system's default for `IPV6_V6ONLY` is, and also
//! on a system without IPv6.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::{TcpListener, TcpSocket};

/// The same as in `TcpListener::bind`.
const BACKLOG: u32 = 128;

pub async fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
    if addr.ip() != Ipv6Addr::UNSPECIFIED {
        return TcpListener::bind(addr).await;
    }
    match bind_both(addr) {
        // If another program has the port for IPv6, clients of one name would reach two servers.
        Err(cause) if cause.kind() != ErrorKind::AddrInUse => {
            let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, addr.port())).await?;
            tracing::info!(port = addr.port(), %cause, "IPv6 is unavailable; listening on IPv4 only");
            Ok(listener)
        }
        bound => bound,
    }
}

fn bind_both(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    socket2::SockRef::from(&socket).set_only_v6(false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(addr)?;
    socket.listen(BACKLOG)
}

/// An IPv6 socket reports an IPv4 client as `::ffff:a.b.c.d`. Returns its IPv4 address.
pub(crate) fn unmapped(peer: SocketAddr) -> SocketAddr {
    match peer.ip().to_canonical() {
        IpAddr::V4(ip) => (ip, peer.port()).into(),
        IpAddr::V6(_) => peer,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use minikv_config::ListenAddr;
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn port_without_a_host_accepts_each_family_that_the_machine_has() {
        let listener = bind(":0".parse::<ListenAddr>().unwrap().0).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        for ip in [
            IpAddr::from(Ipv4Addr::LOCALHOST),
            Ipv6Addr::LOCALHOST.into(),
        ] {
            if TcpListener::bind((ip, 0)).await.is_ok() {
                let _client = TcpStream::connect((ip, port)).await.unwrap();
                assert_eq!(unmapped(listener.accept().await.unwrap().1).ip(), ip);
            }
        }
        let again = bind((Ipv6Addr::UNSPECIFIED, port).into()).await;
        assert_eq!(again.unwrap_err().kind(), ErrorKind::AddrInUse);
    }
}
