//! The hash slots of a cluster, and a key of the sink's own in each.

pub(crate) const SLOTS: u16 = 16384;

/// Every 256th slot has a probe, so each primary with that many consecutive slots has one.
pub(crate) fn probed() -> impl Iterator<Item = u16> {
    (0..SLOTS).step_by(256)
}

pub(crate) fn slot(key: &[u8]) -> u16 {
    let after_brace = key
        .splitn(2, |byte| *byte == b'{')
        .nth(1)
        .unwrap_or_default();
    let tag = after_brace
        .iter()
        .position(|byte| *byte == b'}')
        .filter(|end| *end > 0);
    crc16::State::<crc16::XMODEM>::calculate(tag.map_or(key, |end| &after_brace[..end])) % SLOTS
}

/// For each slot, the smallest number whose digits hash to it.
pub(crate) struct Tags(Vec<Option<u32>>);

impl Tags {
    pub(crate) fn new() -> Self {
        let (mut tags, mut missing) = (vec![None; usize::from(SLOTS)], SLOTS);
        let mut number = 0_u32;
        while missing > 0 {
            let tag = &mut tags[usize::from(slot(number.to_string().as_bytes()))];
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
        assert_eq!(slot(b"123456789"), 0x31c3);
        assert_eq!(slot(b"foo{bar}{zap}"), slot(b"bar"));
        assert_eq!(slot(b"foo{{bar}}zap"), slot(b"{bar"));
        assert_ne!(slot(b"foo{}{bar}"), slot(b"bar"));
        let tags = Tags::new();
        assert!((0..SLOTS).all(|wanted| slot(&tags.key("s", "fence", wanted)) == wanted));
    }
}
