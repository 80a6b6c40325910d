//! Names of incarnations. Each snapshot gets its own, so that neither rows of an earlier snapshot nor
//! late writes of a paused worker are visible in it.

use super::digest;
use super::incarnations::Incarnations;
use crate::batch::Info;

/// Digits of the owner's digest in a name.
const OWNER_DIGITS: usize = 10;

/// Digits of the attempt's digest in a name.
const ATTEMPT_DIGITS: usize = 12;

/// Names the incarnations of one view: `<base>-<owner>-g<generation>-e<epoch>-<attempt>`, in lower
/// case after the base.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names {
    prefix: String,
}

/// Why nobody reads an incarnation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unread {
    /// It was active once.
    Replaced,
    /// The snapshot was never completed.
    Abandoned,
}

impl Unread {
    /// For the log.
    #[must_use]
    pub fn why(self) -> &'static str {
        match self {
            Unread::Replaced => "retired by a newer snapshot or the removal of its view",
            Unread::Abandoned => "left by a failed snapshot",
        }
    }
}

impl Names {
    /// The most bytes that a name has after its base.
    pub const MAX_SUFFIX_LEN: usize = 68;

    /// `control` is the place of the control document. Together with the sink id, it identifies the
    /// owner: another sink with the same base has other names, and neither deletes the other's.
    #[must_use]
    pub fn new(base: &str, control: &str, sink_id: &str) -> Self {
        let owner = digest(&format!("{control}\0{sink_id}"));
        Names {
            prefix: format!("{base}-{}-g", &owner[..OWNER_DIGITS]),
        }
    }

    /// `current`, and the names under which the same owner created any `known` incarnation. Bases change
    /// when views are added or removed.
    #[must_use]
    pub fn with_former(current: &[Names], known: &Incarnations) -> Vec<Names> {
        let mut all = current.to_vec();
        let retired = known.retired.iter().map(|retired| &retired.name);
        for name in known.active.iter().flatten().chain(retired) {
            let Some((head, _)) = name.rsplit_once("-g") else {
                continue;
            };
            let former = Names {
                prefix: format!("{head}-g"),
            };
            if current.iter().any(|names| names.owner() == former.owner()) && !all.contains(&former)
            {
                all.push(former);
            }
        }
        all
    }

    fn owner(&self) -> Option<&str> {
        self.prefix.rsplit('-').nth(1)
    }

    /// What all names begin with.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// The name of a new incarnation. `next` is the checkpoint that will be written, which is unique
    /// for each attempt. So a late request of an earlier attempt writes to an incarnation that nobody
    /// reads.
    #[must_use]
    pub fn name(&self, info: &Info, next: &str) -> String {
        let attempt = digest(next);
        format!(
            "{}{}-e{}-{}",
            self.prefix,
            info.generation,
            info.epoch,
            &attempt[..ATTEMPT_DIGITS]
        )
    }

    /// The epoch of the worker that created an incarnation; `None` for any other name.
    #[must_use]
    pub fn epoch_of(&self, name: &str) -> Option<u64> {
        let (generation, rest) = name.strip_prefix(&self.prefix)?.split_once("-e")?;
        let (epoch, attempt) = rest.split_once('-')?;
        let is_ours = generation.parse::<u64>().is_ok()
            && attempt.len() == ATTEMPT_DIGITS
            && attempt.bytes().all(|byte| byte.is_ascii_hexdigit());
        epoch.parse().ok().filter(|_| is_ours)
    }

    /// Whether a worker before `epoch` left this incarnation incomplete. Unlike [`Names::unread`], this is
    /// safe between two attempts, while a checkpoint of this epoch may still be in flight.
    #[must_use]
    pub fn is_abandoned_before(&self, name: &str, known: &Incarnations, epoch: u64) -> bool {
        epoch > 0 && self.unread(name, known, epoch - 1, 0, 0) == Some(Unread::Abandoned)
    }

    /// Whether an incarnation can be deleted by the worker with this epoch, and why. A replaced one
    /// is kept for `grace_ms`.
    ///
    /// A worker that was fenced and does not know it yet may do this, too. An incarnation of a higher
    /// epoch is therefore kept. One of a lower epoch cannot become active later: the change for that
    /// expects a checkpoint of its epoch, but the stored one is newer or ours.
    #[must_use]
    pub fn unread(
        &self,
        name: &str,
        known: &Incarnations,
        epoch: u64,
        now_ms: u64,
        grace_ms: u64,
    ) -> Option<Unread> {
        if self.epoch_of(name)? > epoch || known.is_active(name) {
            return None;
        }
        match known.retired.iter().find(|retired| retired.name == name) {
            None => Some(Unread::Abandoned),
            Some(retired) if now_ms.saturating_sub(retired.at_ms) < grace_ms => None,
            Some(_) => Some(Unread::Replaced),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Names;
    use crate::batch::Info;

    #[test]
    fn a_name_tells_its_epoch_and_only_whole_names_do() {
        let info = |number| Info {
            generation: number,
            epoch: number,
            ..Info::default()
        };
        let names = Names::new("docs", "docs-control", "sink-1");
        let name = names.name(&info(7), "next");
        assert_eq!(names.epoch_of(&name), Some(7));
        for other in [
            &name[..name.len() - 1],
            &format!("{name}0"),
            &format!("{name}-copy"),
            &name.replace("-e7", "-e"),
            &name.replace("-g7", "-g"),
            "docs",
            "",
        ] {
            assert_eq!(names.epoch_of(other), None, "{other}");
        }
        let longest = Names::new("", "", "").name(&info(u64::MAX), "");
        assert_eq!(longest.len(), Names::MAX_SUFFIX_LEN);
    }
}
