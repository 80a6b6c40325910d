//! The hash slots of a cluster, and a key of the sink's own in each.

pub(crate) const SLOTS: u16 = 16384;

/// The slots that have a regular probe. Each primary with 256 consecutive slots has one of them.
pub(crate) fn probed() -> impl Iterator<Item = u16> {
    (0..SLOTS).step_by(256)
}

fn hash(tag: &[u8]) -> u16 {
    crc16::State::<crc16::XMODEM>::calculate(tag) % SLOTS
}

/// Which part of a key is hashed. The policies agree unless a key has several braces or an empty tag.
#[derive(Clone, Copy)]
pub(crate) enum HashingPolicy {
    /// Redis Cluster: from the first `{` to the next `}`, unless that is empty.
    FirstTag,
    /// The "standard" policy of Redis Enterprise and Redis Cloud, which is `.*\{(?<tag>.*)\}.*`.
    LastTag,
}

impl HashingPolicy {
    pub(crate) fn matters_for(key: &[u8]) -> bool {
        Self::FirstTag.tag(key) != Self::LastTag.tag(key)
    }

    fn tag(self, key: &[u8]) -> Option<&[u8]> {
        let is_open = |byte: &u8| *byte == b'{';
        let is_close = |byte: &u8| *byte == b'}';
        match self {
            Self::FirstTag => {
                let rest = &key[key.iter().position(is_open)? + 1..];
                Some(&rest[..rest.iter().position(is_close)?]).filter(|tag| !tag.is_empty())
            }
            Self::LastTag => {
                let rest = &key[..key.iter().rposition(is_close)?];
                Some(&rest[rest.iter().rposition(is_open)? + 1..])
            }
        }
    }

    pub(crate) fn slot(self, key: &[u8]) -> u16 {
        hash(self.tag(key).unwrap_or(key))
    }
}

/// For each slot, the smallest number whose digits hash to it.
pub(crate) struct Tags(Vec<Option<u32>>);

impl Tags {
    pub(crate) fn new() -> Self {
        let mut tags = vec![None; usize::from(SLOTS)];
        let mut missing = SLOTS;
        let mut number = 0_u32;
        while missing > 0 {
            let tag = &mut tags[usize::from(hash(number.to_string().as_bytes()))];
            missing -= u16::from(tag.is_none());
            tag.get_or_insert(number);
            number += 1;
        }
        Self(tags)
    }

    /// `STATE:KIND:{TAG}`, which is in `slot`.
    pub(crate) fn key(&self, state: &str, kind: &str, slot: u16) -> Vec<u8> {
        format!(
            "{state}:{kind}:{{{}}}",
            self.0[usize::from(slot)].unwrap_or_default()
        )
        .into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_follow_the_cluster_specification() {
        let slot = |key: &[u8]| HashingPolicy::FirstTag.slot(key);
        assert_eq!(slot(b"123456789"), 0x31c3);
        assert_eq!(slot(b"foo{bar}{zap}"), slot(b"bar"));
        assert_eq!(slot(b"foo{{bar}}zap"), slot(b"{bar"));
        assert_ne!(slot(b"foo{}{bar}"), slot(b"bar"));
        let tags = Tags::new();
        assert!((0..SLOTS).all(|wanted| slot(&tags.key("s", "fence", wanted)) == wanted));
    }

    #[test]
    fn the_enterprise_policy_hashes_the_last_tag() {
        for (key, tag, matters) in [
            ("plain", "plain", false),
            ("a{b}c", "b", false),
            ("a}b{c", "a}b{c", false),
            ("{a}{b}", "b", true),
            ("{foo}bar}", "foo}bar", true),
            ("{}foo", "", true),
        ] {
            assert_eq!(
                HashingPolicy::LastTag.slot(key.as_bytes()),
                hash(tag.as_bytes()),
                "{key}"
            );
            assert_eq!(HashingPolicy::matters_for(key.as_bytes()), matters, "{key}");
        }
    }
}
