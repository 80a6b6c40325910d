//! Decides which addresses the *name* of a granted server may resolve to.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv6Net};

use super::config_error::PolicyError;
use super::special;

/// The well-known NAT64 prefix, through which IPv6-only networks reach IPv4: RFC 6052, section 2.1.
const NAT64: Ipv6Net = Ipv6Net::new_assert(Ipv6Addr::new(0x64, 0xff9b, 0, 0, 0, 0, 0, 0), 96);

/// The lengths that such a prefix can have: RFC 6052, section 2.2.
const NAT64_LENGTHS: [u8; 6] = [32, 40, 48, 56, 64, 96];

/// The operator's rules for resolved addresses. By default, only public addresses are allowed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressRules {
    /// Ranges that are allowed although they are not public.
    private: Vec<IpNet>,
    /// More prefixes like [`NAT64`].
    nat64: Vec<Ipv6Net>,
}

impl AddressRules {
    /// Reads ranges such as `10.0.0.0/8`, which are in the setting `field`, and the prefixes in
    /// `grants.nat64`.
    ///
    /// # Errors
    /// [`PolicyError`] naming the setting.
    pub fn parse(field: &str, private: &[String], nat64: &[String]) -> Result<Self, PolicyError> {
        let wrong = |field: &str, reason: String| PolicyError::Setting {
            field: field.into(),
            reason: reason.into(),
        };
        let range = |text: &String| {
            let address = || text.parse::<IpAddr>().ok().map(IpNet::from);
            text.parse().ok().or_else(address).ok_or_else(|| {
                let reason = format!("{text:?} is not an address range such as \"10.0.0.0/8\"");
                wrong(field, reason)
            })
        };
        let prefix = |text: &String| {
            let prefix = text.parse::<Ipv6Net>().ok();
            let prefix = prefix.filter(|prefix| NAT64_LENGTHS.contains(&prefix.prefix_len()));
            prefix.ok_or_else(|| {
                let reason = format!("{text:?} is not a NAT64 prefix such as \"2001:db8:64::/96\"");
                wrong("grants.nat64", reason)
            })
        };
        Ok(Self {
            private: private.iter().map(range).collect::<Result<_, _>>()?,
            nat64: nat64.iter().map(prefix).collect::<Result<_, _>>()?,
        })
    }

    /// Rules that allow every address.
    pub(super) fn any() -> Self {
        Self {
            private: vec![IpNet::V4(Default::default()), IpNet::V6(Default::default())],
            nat64: Vec::new(),
        }
    }

    /// Adds the private ranges of `others`, and adopts its NAT64 prefixes.
    pub(super) fn extend(&mut self, others: Self) {
        self.private.extend(others.private);
        self.nat64 = others.nat64;
    }

    /// Whether a name may resolve to this address.
    pub fn allow(&self, address: IpAddr) -> bool {
        self.refusal(address, &own_addresses()).is_none()
    }

    /// Why `address` is refused, such as "loopback"; `None` if it is allowed. `own` are the
    /// addresses of this machine, whose listeners a firewall may not protect.
    pub(super) fn refusal(&self, address: IpAddr, own: &[IpAddr]) -> Option<&'static str> {
        // A NAT64 gateway forwards to the embedded IPv4 address, so check that address.
        let meant = self.behind_nat64(address).unwrap_or(address);
        let is_granted = |range: &IpNet| range.contains(&address) || range.contains(&meant);
        if self.private.iter().any(is_granted) {
            return None;
        }
        if own.contains(&meant) {
            return Some("this machine");
        }
        special::purpose(meant)
    }

    /// The IPv4 address that is embedded in `address`, if that has a NAT64 prefix.
    fn behind_nat64(&self, address: IpAddr) -> Option<IpAddr> {
        let IpAddr::V6(address) = address else {
            return None;
        };
        let mut prefixes = self.nat64.iter().chain([&NAT64]);
        let prefix = prefixes.find(|prefix| prefix.contains(&address))?;
        let start = usize::from(prefix.prefix_len() / 8);
        // Byte 8 is not part of the address.
        let bytes = address.octets().into_iter().enumerate().skip(start);
        let mut bytes = bytes.filter(|(at, _)| *at != 8).map(|(_, byte)| byte);
        let mut next = || bytes.next().unwrap_or_default();
        Some(Ipv4Addr::new(next(), next(), next(), next()).into())
    }
}

/// The addresses of the interfaces of this machine.
pub(super) fn own_addresses() -> Vec<IpAddr> {
    // If they cannot be read, the table of special addresses still decides.
    let interfaces = nix::ifaddrs::getifaddrs().into_iter().flatten();
    let addresses = interfaces.filter_map(|interface| interface.address);
    let ip = addresses.filter_map(|address| {
        let v4 = address.as_sockaddr_in().map(|v4| v4.ip().into());
        v4.or_else(|| address.as_sockaddr_in6().map(|v6| v6.ip().into()))
    });
    ip.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(private: &[&str], nat64: &[&str]) -> Result<AddressRules, PolicyError> {
        let texts = |list: &[&str]| list.iter().map(|text| (*text).into()).collect::<Vec<_>>();
        AddressRules::parse("here", &texts(private), &texts(nat64))
    }

    fn allows(rules: &AddressRules, address: &str) -> bool {
        let own = ["9.9.9.9".parse().unwrap()];
        rules.refusal(address.parse().unwrap(), &own).is_none()
    }

    #[test]
    fn a_range_grants_its_addresses_and_no_others() {
        let rules = rules(&["10.0.0.0/8", "fd00::1", "9.9.9.0/24"], &[]).unwrap();
        for address in ["1.1.1.1", "10.9.9.9", "fd00::1", "9.9.9.9"] {
            assert!(allows(&rules, address), "{address}");
        }
        for address in ["192.168.0.1", "127.0.0.1", "fd00::2"] {
            assert!(!allows(&rules, address), "{address}");
        }
    }

    #[test]
    fn this_machine_is_refused_at_its_public_address_too() {
        let none = AddressRules::default();
        assert!(!allows(&none, "9.9.9.9") && allows(&none, "9.9.9.8"));
        assert!(!allows(&none, "64:ff9b::909:909"));
        assert!(own_addresses().contains(&Ipv4Addr::LOCALHOST.into()));
    }

    #[test]
    fn behind_a_translator_the_ipv4_address_counts() {
        // The examples of RFC 6052, section 2.4, for 192.0.2.33.
        for (prefix, address) in [
            ("2001:db8::/32", "2001:db8:c000:221::"),
            ("2001:db8:100::/40", "2001:db8:1c0:2:21::"),
            ("2001:db8:122::/48", "2001:db8:122:c000:2:2100::"),
            ("2001:db8:122:300::/56", "2001:db8:122:3c0:0:221::"),
            ("2001:db8:122:344::/64", "2001:db8:122:344:c0:2:2100::"),
            ("2001:db8:122:344::/96", "2001:db8:122:344::192.0.2.33"),
        ] {
            let rules = rules(&[], &[prefix]).unwrap();
            let meant = rules.behind_nat64(address.parse().unwrap());
            assert_eq!(meant, "192.0.2.33".parse().ok(), "{prefix}");
        }
        let none = AddressRules::default();
        assert!(allows(&none, "64:ff9b::1.1.1.1") && !allows(&none, "64:ff9b::10.0.0.1"));
        assert!(!allows(&none, "64:ff9b:1::1.1.1.1"));
        let known = rules(&["10.0.0.0/8"], &["2a00:64::/96"]).unwrap();
        assert!(allows(&known, "2a00:64::10.0.0.1") && !allows(&known, "2a00:64::127.0.0.1"));
    }

    #[test]
    fn what_is_no_range_is_refused_with_its_setting() {
        for (private, nat64, says) in [
            ("10.0.0.0/33", "64:ff9b::/96", "here: \"10.0.0.0/33\""),
            ("fe80::1%eth0", "64:ff9b::/96", "here: \"fe80::1%eth0\""),
            ("::1", "64:ff9b::/95", "grants.nat64: \"64:ff9b::/95\""),
            ("::1", "10.0.0.0/8", "grants.nat64: \"10.0.0.0/8\""),
        ] {
            let error = rules(&[private], &[nat64]).unwrap_err().to_string();
            assert!(error.starts_with(says), "{error}");
        }
    }
}
