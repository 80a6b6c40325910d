//! The range that is granted when an operator types a name that resolves to a private address.

use std::net::IpAddr;

use ipnet::IpNet;

/// Private blocks, each with the prefix length of its grant. A container changes its address when it
/// restarts, so one address would not be enough.
const PRIVATE: [(&str, u8); 7] = [
    ("10.0.0.0/8", 8),
    ("100.64.0.0/10", 10),
    ("127.0.0.0/8", 8),
    ("172.16.0.0/12", 12),
    ("192.168.0.0/16", 16),
    ("::1/128", 128),
    ("fc00::/7", 48),
];

/// Link-local ranges, and the metadata services outside them.
const METADATA: [&str; 10] = [
    "169.254.0.0/16",
    "fe80::/10",
    "100.100.100.200/32",     // Alibaba
    "168.63.129.16/32",       // Azure
    "192.0.0.192/32",         // Oracle
    "fd00:42::42/128",        // Scaleway
    "fd00:c1::a9fe:a9fe/128", // Oracle
    "fd00:ec2::/32",          // AWS
    "fd00:a9fe:a9fe::1/128",  // Akamai
    "fd20:ce::254/128",       // Google
];

fn overlaps_metadata(range: &IpNet) -> bool {
    let mut metadata = METADATA
        .iter()
        .filter_map(|network| network.parse::<IpNet>().ok());
    metadata.any(|network| network.contains(range) || range.contains(&network))
}

/// Whether the address is link-local or that of a cloud's metadata service.
pub fn is_metadata(address: IpAddr) -> bool {
    overlaps_metadata(&address.to_canonical().into())
}

/// The private network around an address, narrowed until it contains no metadata service.
pub fn private_range(address: IpAddr) -> Option<String> {
    let contains = |block: &str| {
        block
            .parse::<IpNet>()
            .is_ok_and(|network| network.contains(&address))
    };
    let (_, shortest) = PRIVATE.into_iter().find(|(block, _)| contains(block))?;
    let mut ranges = (shortest..=128).filter_map(|length| IpNet::new(address, length).ok());
    let range = ranges.find(|range| !overlaps_metadata(range))?;
    Some(range.trunc().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AddressRules;

    #[test]
    fn a_private_range_never_admits_a_metadata_address() {
        let mut refused = METADATA
            .map(|network| network.parse::<IpNet>().unwrap().addr())
            .to_vec();
        let others = [
            "169.254.169.254",
            "fd00:ec2::254",
            "::ffff:169.254.169.254",
            "64:ff9b::a9fe:a9fe",
        ];
        refused.extend(others.map(|address| address.parse::<IpAddr>().unwrap()));
        for (address, range) in [
            ("10.96.0.7", "10.0.0.0/8"),
            ("172.18.0.2", "172.16.0.0/12"),
            ("100.64.0.9", "100.64.0.0/11"),
            ("100.100.100.201", "100.100.100.201/32"),
            ("fd00:10:96::a", "fd00:10:96::/48"),
            ("fd20:ce:0:1::1", "fd20:ce:0:1::/64"),
        ] {
            let address = address.parse().unwrap();
            assert_eq!(private_range(address).as_deref(), Some(range));
            let rules = AddressRules::parse("private", &[range.into()], &[]).unwrap();
            assert!(rules.allow(address));
            for metadata in &refused {
                assert!(!rules.allow(*metadata), "{range} admits {metadata}");
                assert_eq!(private_range(*metadata), None);
            }
        }
    }
}
