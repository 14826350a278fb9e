//! Facts about the machine. A simulated machine has no NTP client and only the loopback address.
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "the one place that inspects the real machine"
)]

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use super::{memory, sim, task};

/// `timedatectl show` reads the same properties, but prints the time as a local date.
const NTP_QUERY: [&str; 6] = [
    "get-property",
    "org.freedesktop.timedate1",
    "/org/freedesktop/timedate1",
    "org.freedesktop.timedate1",
    "TimeUSec",
    "NTPSynchronized",
];
const NTP_TIMEOUT: Duration = Duration::from_secs(3);

static IS_CONTAINER: LazyLock<bool> = LazyLock::new(|| {
    let markers = [
        "/.dockerenv",
        "/run/.containerenv",
        "/run/systemd/container",
    ];
    markers.iter().any(|marker| Path::new(marker).exists())
        || std::env::var_os("KUBERNETES_SERVICE_HOST").is_some()
});

pub fn is_container() -> bool {
    *IS_CONTAINER
}

/// The time in milliseconds since 1970, if the kernel reports NTP synchronization. systemd-timedated
/// reads it, so it does not follow a clock that is faked for this process. Starts a process.
pub async fn ntp_time_ms() -> Option<u64> {
    if sim::active() {
        return None;
    }
    match task::blocking(query_timedated).await {
        Ok(output) => parse_ntp_time_ms(&output),
        Err(error) => {
            tracing::debug!(%error, "cannot read the NTP status with busctl");
            None
        }
    }
}

fn query_timedated() -> io::Result<String> {
    // The environment may contain the root credentials.
    let mut child = Command::new("busctl")
        .args(NTP_QUERY)
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let began = Instant::now();
    while child.try_wait()?.is_none() {
        if began.elapsed() >= NTP_TIMEOUT {
            child.kill()?;
            child.wait()?;
            return Err(ErrorKind::TimedOut.into());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    String::from_utf8(child.wait_with_output()?.stdout).map_err(io::Error::other)
}

fn parse_ntp_time_ms(output: &str) -> Option<u64> {
    let micros = output.strip_prefix("t ")?.strip_suffix("\nb true\n")?;
    Some(micros.parse::<u64>().ok()? / 1_000)
}

/// Each thread has a heap of its own, so a small container on a large machine uses fewer cores.
const MEMORY_PER_CORE: u64 = 32 << 20;

/// Tests set `MINIKV_TEST_CORES` to start a server with the limits of another machine.
static REAL_CORES: LazyLock<usize> = LazyLock::new(|| {
    let pretended = std::env::var("MINIKV_TEST_CORES").ok();
    let pretended = pretended.and_then(|text| text.parse().ok());
    let cores = pretended.or_else(|| std::thread::available_parallelism().ok());
    cores.map_or(2, usize::from)
});

/// The cores that this process uses. A simulation chooses them with `sim::set_machine`.
pub fn cores() -> usize {
    let available = if sim::active() {
        sim::machine().cores
    } else {
        *REAL_CORES
    };
    available.min((memory::budget() / MEMORY_PER_CORE) as usize)
}

/// Whether the address is known not to belong to this machine. Sends nothing.
pub fn is_other_host(address: IpAddr) -> bool {
    let address = address.to_canonical();
    if sim::active() {
        return !address.is_loopback();
    }
    !may_share_clock(address, *IS_CONTAINER)
        && UdpSocket::bind((address, 0))
            .is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Like `is_other_host`, but also rules out the containers and virtual machines of this machine,
/// which have private addresses.
pub fn has_other_clock(address: IpAddr) -> bool {
    !may_share_clock(address.to_canonical(), true) && is_other_host(address)
}

/// Resolves `HOST:PORT` if the host is this machine's name, `localhost` or a name below `localhost`.
/// Call it after the system's resolver has failed: many systems leave these names to
/// `nss-myhostname`, which a static binary cannot load.
pub fn resolve_own_name(address: &str) -> Option<Vec<SocketAddr>> {
    let (host, port) = address.rsplit_once(':')?;
    let port: u16 = port.parse().ok()?;
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    if host == "localhost" || host.ends_with(".localhost") {
        return Some(vec![loopback]);
    }
    let system = rustix::system::uname();
    if sim::active()
        || !system
            .nodename()
            .to_bytes()
            .eq_ignore_ascii_case(host.as_bytes())
    {
        return None;
    }
    let outbound =
        outbound_address(Ipv4Addr::UNSPECIFIED.into()).map(|ip| SocketAddr::new(ip, port));
    Some(outbound.into_iter().chain([loopback]).collect())
}

/// The source address of the default route, if there is one. `unspecified` is `0.0.0.0` or `::`, and selects
/// the family. Connecting a UDP socket sends nothing.
pub fn outbound_address(unspecified: IpAddr) -> Option<IpAddr> {
    let distant = match unspecified {
        IpAddr::V4(_) => "192.0.2.1:9",
        IpAddr::V6(_) => "[2001:db8::1]:9",
    };
    let socket = UdpSocket::bind((unspecified, 0)).ok()?;
    socket.connect(distant).ok()?;
    let ip = socket.local_addr().ok()?.ip();
    (!ip.is_unspecified()).then_some(ip)
}

/// A container sees its host and the host's other containers at private addresses.
fn may_share_clock(address: IpAddr, is_container: bool) -> bool {
    let is_private = match address {
        IpAddr::V4(v4) => {
            v4.is_private() || v4.is_link_local() || matches!(v4.octets(), [100, 64..=127, ..])
        }
        IpAddr::V6(v6) => v6.is_unique_local() || v6.is_unicast_link_local(),
    };
    address.is_loopback() || (is_container && is_private)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ntp_time_needs_both_the_status_and_the_time() {
        let outputs = ["t 5000\nb true\n", "t 5000\nb false\n", "b true\n", ""];
        assert_eq!(outputs.map(parse_ntp_time_ms), [Some(5), None, None, None]);
    }

    #[test]
    fn only_names_of_this_machine_resolve_without_the_system() {
        let own = rustix::system::uname()
            .nodename()
            .to_string_lossy()
            .to_ascii_uppercase();
        let loopback = SocketAddr::from((Ipv4Addr::LOCALHOST, 9000));
        for host in [own.as_str(), "localhost", "s3.localhost."] {
            let found = resolve_own_name(&format!("{host}:9000"));
            assert!(found.is_some_and(|all| all.contains(&loopback)), "{host}");
        }
        for host in [format!("{own}.example"), "notlocalhost".to_owned()] {
            assert_eq!(resolve_own_name(&format!("{host}:9000")), None);
        }
    }

    #[test]
    fn host_of_a_container_shares_its_clock() {
        let bridge = IpAddr::V4([172, 17, 0, 1].into());
        assert!(may_share_clock(bridge, true));
        assert!(!may_share_clock(bridge, false));
        assert!(!may_share_clock(IpAddr::V4([192, 0, 2, 1].into()), true));
    }
}
