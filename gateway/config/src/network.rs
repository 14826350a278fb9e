//! A single IP address, or a network in CIDR notation.

use std::net::{IpAddr, Ipv6Addr};
use std::str::FromStr;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct IpNetwork {
    /// IPv4 addresses are stored as IPv4-mapped IPv6 addresses.
    first: Ipv6Addr,
    bits: u32,
}

#[inline]
fn wide(address: IpAddr) -> Ipv6Addr {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    }
}

impl FromStr for IpNetwork {
    type Err = ();

    fn from_str(text: &str) -> Result<IpNetwork, ()> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits.parse::<u32>().map_err(|_| ())?)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| ())?;
        let (longest, before) = match address {
            IpAddr::V4(_) => (32, 96),
            IpAddr::V6(_) => (128, 0),
        };
        match bits.unwrap_or(longest) {
            bits if bits <= longest => Ok(IpNetwork {
                first: wide(address),
                bits: before + bits,
            }),
            _ => Err(()),
        }
    }
}

impl IpNetwork {
    #[inline] // Requests call this, and this crate is not optimized.
    pub fn contains(&self, address: IpAddr) -> bool {
        let differ = self.first.to_bits() ^ wide(address).to_bits();
        differ.leading_zeros() >= self.bits
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn network_contains_the_addresses_matching_its_prefix() {
        for (network, address, inside) in [
            ("10.0.0.0/8", "10.255.1.2", true),
            ("10.0.0.0/8", "11.0.0.0", false),
            ("10.0.0.5", "10.0.0.5", true),
            ("10.0.0.5", "10.0.0.4", false),
            ("10.0.0.5", "::ffff:10.0.0.5", true),
            ("0.0.0.0/0", "192.0.2.1", true),
            ("0.0.0.0/0", "2001:db8::1", false),
            ("2001:db8::/32", "2001:db8:1::1", true),
            ("::/0", "2001:db8::1", true),
        ] {
            let network: IpNetwork = network.parse().unwrap();
            assert_eq!(
                network.contains(address.parse().unwrap()),
                inside,
                "{address}"
            );
        }
        for bad in ["", "10.0.0.0/33", "10.0.0", "proxy", "10.0.0.0/", "::1/129"] {
            assert_eq!(bad.parse::<IpNetwork>(), Err(()), "{bad}");
        }
    }
}
