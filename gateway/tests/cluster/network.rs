//! Three node hosts and one client host, each with its own network, connected by a switch that
//! drops and delays packets on demand.
//!
//! ```text
//!   node 0   192.0.2.1 ── TUN device ──┐
//!   node 1   192.0.2.2 ── TUN device ──┤  this process: each packet takes the link from one host to another,
//!   node 2   192.0.2.3 ── TUN device ──┤  which may be cut, lossy or slow
//!   clients  192.0.2.4 ── TUN device ──┘
//! ```
//! The switch is implemented here because the kernels of few test machines have `netem`.
//!
//! Elsewhere: the namespaces that contain all of this (`namespaces`).

use std::fs::File;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use minikv_tests::server::Setup;
use parking_lot::Mutex;

use super::namespaces::{not_possible, run};
use super::world::{set, setup};

const CLIENTS: usize = 3;
const HOSTS: usize = 4;
const MTU: usize = 1500;

/// A one-way link between two hosts. The reverse direction is a separate link.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct NetworkLink {
    /// Packet loss in percent. 100 means that the link is cut.
    pub loss: u64,
    pub delay: Duration,
}

pub const CUT: NetworkLink = NetworkLink {
    loss: 100,
    delay: Duration::ZERO,
};

pub struct Network {
    dir: PathBuf,
    ways: Mutex<[[NetworkLink; HOSTS]; HOSTS]>,
    devices: Vec<File>,
}

/// A packet on a slow link, with its arrival time and destination.
type Late = (Instant, usize, Vec<u8>);

fn address(host: usize) -> String {
    format!("192.0.2.{}", host + 1)
}

/// The host to which an IPv4 packet goes.
fn destination(packet: &[u8]) -> Option<usize> {
    match packet.get(..20)? {
        [0x40..=0x4f, .., 192, 0, 2, host @ 1..=4] => Some(usize::from(*host) - 1),
        _ => None,
    }
}

/// Creates a TUN device in this process's network namespace. Closing the file removes it.
fn device(name: &str) -> std::io::Result<File> {
    use rustix::ioctl::{Setter, ioctl, opcode};
    /// TUNSETIFF; its argument is a `struct ifreq`: a name of 16 bytes, then flags.
    const SET_INTERFACE: rustix::ioctl::Opcode = opcode::write::<std::ffi::c_int>(b'T', 202);
    /// IFF_TUN | IFF_NO_PI: raw IP packets without a prefix.
    const FLAGS: u16 = 0x1001;
    let file = File::options()
        .read(true)
        .write(true)
        .open("/dev/net/tun")?;
    let mut request = [0_u8; 40];
    request[..name.len()].copy_from_slice(name.as_bytes());
    request[16..18].copy_from_slice(&FLAGS.to_ne_bytes());
    #[expect(unsafe_code, reason = "no safe call makes a TUN device")]
    // SAFETY: the kernel reads 40 bytes, the size of `struct ifreq`, and `request` has as many.
    unsafe {
        ioctl(&file, Setter::<SET_INTERFACE, [u8; 40]>::new(request))?;
    }
    Ok(file)
}

impl Network {
    /// `dir`: for the names of the hosts' namespaces.
    pub fn new(dir: &Path) -> Arc<Network> {
        let mut devices = Vec::new();
        for host in 0..HOSTS {
            let name = format!("host{host}");
            let made = device(&name).unwrap_or_else(|error| not_possible("/dev/net/tun", &error));
            devices.push(made);
            let up = format!(
                "ip link set lo up && ip address add {}/24 dev {name} && ip link set {name} mtu {MTU} up",
                address(host)
            );
            if host == CLIENTS {
                run("sh", &["-c", &up]);
                continue;
            }
            let namespace = dir.join(&name).display().to_string();
            File::create(&namespace).unwrap();
            let program = dir.join(format!("minikv-{host}"));
            let minikv = minikv_tests::server::binary(env!("CARGO_BIN_EXE_minikv"));
            let script = format!(
                "#!/bin/sh\nexec nsenter --net={namespace} {} \"$@\"\n",
                minikv.display()
            );
            std::fs::write(&program, script).unwrap();
            std::fs::set_permissions(&program, PermissionsExt::from_mode(0o700)).unwrap();
            let there = format!("--net={namespace}");
            run("unshare", &[&*there, "true"]);
            run("ip", &["link", "set", &name, "netns", &namespace]);
            run("nsenter", &[&*there, "sh", "-c", &up]);
        }
        let network = Arc::new(Network {
            dir: dir.to_owned(),
            ways: Mutex::default(),
            devices,
        });
        let (late, arriving) = channel();
        for host in 0..HOSTS {
            let (network, late) = (network.clone(), late.clone());
            thread::spawn(move || network.carry(host, &late));
        }
        thread::spawn({
            let network = network.clone();
            move || network.deliver(&arriving)
        });
        network
    }

    /// Forwards a host's packets until the process exits.
    fn carry(&self, from: usize, late: &Sender<Late>) {
        let mut packet = [0; MTU];
        let mut random = from as u64 + 1;
        while let Ok(len) = (&self.devices[from]).read(&mut packet) {
            let Some(to) = destination(&packet[..len]) else {
                continue;
            };
            random = random.wrapping_mul(6_364_136_223_846_793_005) + 1;
            let way = self.ways.lock()[from][to];
            if (random >> 33) % 100 < way.loss {
                continue;
            }
            match way.delay.is_zero() {
                true => self.arrive(to, &packet[..len]),
                false => {
                    let _ = late.send((Instant::now() + way.delay, to, packet[..len].to_vec()));
                }
            }
        }
    }

    fn deliver(&self, arriving: &Receiver<Late>) {
        while let Ok((at, to, packet)) = arriving.recv() {
            thread::sleep(at.saturating_duration_since(Instant::now()));
            self.arrive(to, &packet);
        }
    }

    fn arrive(&self, to: usize, packet: &[u8]) {
        // A network may lose packets.
        let _ = (&self.devices[to]).write(packet);
    }

    /// Settings of a node on its host.
    pub fn setup(&self, node: usize, data_dir: PathBuf) -> Setup {
        let mut setup = setup(data_dir);
        setup.binary = self.dir.join(format!("minikv-{node}"));
        for (name, port) in [
            ("MINIKV_S3_ADDR", 9000),
            ("MINIKV_HTTP_ADDR", 9001),
            ("MINIKV_RPC_ADDR", 9002),
            ("MINIKV_ADVERTISE_ADDR", 9002),
        ] {
            set(&mut setup, name, &format!("{}:{port}", address(node)));
        }
        setup
    }

    pub fn set(&self, from: usize, to: usize, way: NetworkLink) {
        self.ways.lock()[from][to] = way;
    }

    /// Sets the links between this node and the other nodes. Clients can still reach it.
    pub fn set_around(&self, node: usize, way: NetworkLink) {
        for other in (0..CLIENTS).filter(|other| *other != node) {
            self.set(node, other, way);
            self.set(other, node, way);
        }
    }

    pub fn heal(&self) {
        *self.ways.lock() = Default::default();
    }
}
