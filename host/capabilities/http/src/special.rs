//! The table of IP ranges that are not public.
//!
//! The table holds IANA's special-purpose registries for
//! [IPv4](https://www.iana.org/assignments/iana-ipv4-special-registry) and
//! [IPv6](https://www.iana.org/assignments/iana-ipv6-special-registry), without nested ranges, plus
//! some ranges that the registries lack. The NAT64 prefix is handled in `address`, because the
//! embedded IPv4 address decides there.

use std::net::IpAddr;
use std::sync::LazyLock;

use ipnet::IpNet;

/// Ranges, what they are for, and the document that says so.
const TABLE: [(&str, &str, &str); 42] = [
    ("168.63.129.16/32", "virtual machine host", "Azure"),
    ("0.0.0.0/8", "this network", "RFC 791"),
    ("10.0.0.0/8", "private use", "RFC 1918"),
    ("100.64.0.0/10", "carrier-grade NAT", "RFC 6598"),
    ("127.0.0.0/8", "loopback", "RFC 1122"),
    // The metadata services of clouds are here.
    ("169.254.0.0/16", "link-local", "RFC 3927"),
    ("172.16.0.0/12", "private use", "RFC 1918"),
    ("192.0.0.0/24", "protocol assignments", "RFC 6890"),
    ("192.0.2.0/24", "documentation", "RFC 5737"),
    ("192.31.196.0/24", "AS112", "RFC 7535"),
    ("192.52.193.0/24", "multicast tunnels", "RFC 7450"),
    ("192.88.99.0/24", "6to4 relays", "RFC 7526"),
    ("192.168.0.0/16", "private use", "RFC 1918"),
    ("192.175.48.0/24", "AS112", "RFC 7534"),
    ("198.18.0.0/15", "benchmarks", "RFC 2544"),
    ("198.51.100.0/24", "documentation", "RFC 5737"),
    ("203.0.113.0/24", "documentation", "RFC 5737"),
    ("224.0.0.0/4", "multicast", "RFC 5771"),
    ("240.0.0.0/4", "reserved, and broadcast", "RFC 1112"),
    ("::/128", "unspecified", "RFC 4291"),
    ("::1/128", "loopback", "RFC 4291"),
    ("::ffff:0:0/96", "mapped IPv4 address", "RFC 4291"),
    ("64:ff9b:1::/48", "NAT64 with a local prefix", "RFC 8215"),
    ("100::/64", "discarded", "RFC 6666"),
    ("100:0:0:1::/64", "dummy", "RFC 9780"),
    ("2001::/32", "Teredo", "RFC 4380"),
    ("2001::/23", "protocol assignments", "RFC 2928"),
    ("2001:db8::/32", "documentation", "RFC 3849"),
    ("2002::/16", "6to4", "RFC 3056"),
    ("2620:4f:8000::/48", "AS112", "RFC 7534"),
    ("3fff::/20", "documentation", "RFC 9637"),
    ("5f00::/16", "segment routing", "RFC 9602"),
    ("fc00::/7", "private use", "RFC 4193"),
    ("fe80::/10", "link-local", "RFC 4291"),
    ("fec0::/10", "site-local", "RFC 3879"),
    ("ff00::/8", "multicast", "RFC 4291"),
    // Global unicast is 2000::/3.
    ("::/3", "not global", "RFC 4291"),
    ("4000::/3", "not global", "RFC 4291"),
    ("6000::/3", "not global", "RFC 4291"),
    ("8000::/3", "not global", "RFC 4291"),
    ("a000::/3", "not global", "RFC 4291"),
    ("c000::/2", "not global", "RFC 4291"),
];

/// [`TABLE`] with its ranges parsed. A test checks that every row parses.
static RANGES: LazyLock<Vec<(IpNet, String)>> = LazyLock::new(|| {
    let rows = TABLE.iter().filter_map(|(range, purpose, source)| {
        let range = range.parse().ok()?;
        Some((range, format!("{purpose}, {source}")))
    });
    rows.collect()
});

/// What an address is for, if it has a special purpose.
pub(super) fn purpose(address: IpAddr) -> Option<&'static str> {
    let mut rows = RANGES.iter();
    let (_, purpose) = rows.find(|(range, _)| range.contains(&address))?;
    Some(purpose)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_a_range_without_surplus_bits() {
        assert_eq!(RANGES.len(), TABLE.len());
        for (range, _) in RANGES.iter() {
            assert_eq!(range.trunc(), *range);
        }
    }

    #[test]
    fn public_addresses_have_no_special_purpose() {
        for public in [
            "1.1.1.1",
            "9.255.255.255",
            "11.0.0.0",
            "100.63.255.255",
            "100.128.0.0",
            "168.63.129.15",
            "172.15.255.255",
            "172.32.0.0",
            "192.0.1.0",
            "203.0.114.1",
            "223.255.255.255",
            "2001:200::1",
            "2001:4860:4860::8888",
            "2606:4700::1",
            "3fff:1000::1",
        ] {
            assert_eq!(purpose(public.parse().unwrap()), None, "{public}");
        }
    }

    #[test]
    fn the_first_and_the_last_address_of_each_row_have_one() {
        for (range, _) in RANGES.iter() {
            assert!(purpose(range.network()).is_some());
            assert!(purpose(range.broadcast()).is_some());
        }
        for (address, says) in [
            ("169.254.169.254", "link-local, RFC 3927"),
            ("168.63.129.16", "virtual machine host, Azure"),
            ("::ffff:1.1.1.1", "mapped IPv4 address, RFC 4291"),
            ("::127.0.0.1", "not global, RFC 4291"),
            ("2002:7f00:1::", "6to4, RFC 3056"),
            ("2001::1", "Teredo, RFC 4380"),
            ("fd00:ec2::254", "private use, RFC 4193"),
        ] {
            assert_eq!(purpose(address.parse().unwrap()), Some(says));
        }
    }
}
