//! Partitions the sinks, so that several processes can share one directory.

use std::fmt;
use std::str::FromStr;

use mz_sink_config::tenants::SinkName;
use sha2::{Digest, Sha256};

/// One of `count` parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// From 0.
    index: u64,
    count: u64,
}

impl Default for Shard {
    fn default() -> Self {
        Self { index: 0, count: 1 }
    }
}

impl Shard {
    /// Whether a sink belongs to this part. This must be the same in every version, because two
    /// versions may run during an upgrade.
    pub fn has(self, name: &SinkName) -> bool {
        let digest = Sha256::digest(name.to_string());
        let first = digest
            .iter()
            .take(8)
            .fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        first % self.count == self.index
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.index, self.count)
    }
}

impl FromStr for Shard {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (index, count) = text
            .split_once('/')
            .ok_or("expected INDEX/COUNT, such as 0/3")?;
        let number = |text: &str| {
            text.parse()
                .map_err(|_| "expected two numbers, such as 0/3")
        };
        let index = number(index)?;
        let count = number(count)?;
        if index < count {
            Ok(Self { index, count })
        } else {
            Err("the index starts at 0 and must be less than the count")
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn every_sink_belongs_to_one_part_and_always_to_the_same() {
        let name = |sink: usize| SinkName {
            tenant: "acme".into(),
            sink: format!("s{sink}"),
        };
        let parts: Vec<Shard> = ["0/3", "1/3", "2/3"].map(|s| s.parse().unwrap()).into();
        let mut sizes = [0; 3];
        for sink in 0..300 {
            let of: Vec<_> = (0..3)
                .filter(|part| parts[*part].has(&name(sink)))
                .collect();
            assert_eq!(of.len(), 1);
            sizes[of[0]] += 1;
        }
        assert!(sizes.iter().all(|size| *size > 70), "{sizes:?}");
        assert!(Shard::default().has(&name(1)));
        let of: Vec<_> = (0..5).filter(|sink| parts[0].has(&name(*sink))).collect();
        assert_eq!(of, [2]);
    }

    #[test]
    fn a_part_that_cannot_be_is_refused() {
        for text in ["3/3", "1", "a/b", "0/0", "-1/2", ""] {
            assert!(text.parse::<Shard>().is_err(), "{text}");
        }
    }
}
