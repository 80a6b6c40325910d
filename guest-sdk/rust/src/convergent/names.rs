//! Names incarnations. Each snapshot gets an incarnation with a new name, so that neither rows of
//! an earlier snapshot nor late writes of a paused worker are visible in it.

use super::digest;
use super::incarnations::Incarnations;
use crate::batch::Info;

/// The number of hex digits in the `<owner>` part of an incarnation's name.
const OWNER_DIGITS: usize = 10;

/// The number of hex digits in the `<attempt>` part of an incarnation's name.
const ATTEMPT_DIGITS: usize = 12;

/// The naming scheme for the incarnations of one view:
/// `<base>-<owner>-g<generation>-e<epoch>-<attempt>`. Everything after `<base>` is in lower case.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Names {
    prefix: String,
}

/// The reason why an incarnation has no readers and can be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unread {
    /// The incarnation was active, and has since been retired.
    Replaced,
    /// The snapshot that was loading into the incarnation was never completed.
    Abandoned,
}

impl Unread {
    /// Returns the reason as a phrase for a log line.
    #[must_use]
    pub fn why(self) -> &'static str {
        match self {
            Unread::Replaced => "retired by a newer snapshot or the removal of its view",
            Unread::Abandoned => "left by a failed snapshot",
        }
    }
}

impl Names {
    /// The maximum length of the suffix that follows `<base>` in an incarnation's name, in bytes.
    pub const MAX_SUFFIX_LEN: usize = 68;

    /// Creates the naming scheme for incarnations whose names start with `base`. `control` is the
    /// location of the control document. Each name includes a hash of `control` and `sink_id`, so
    /// two sinks with the same `base` never share or delete each other's incarnations.
    #[must_use]
    pub fn new(base: &str, control: &str, sink_id: &str) -> Self {
        let owner = digest(&format!("{control}\0{sink_id}"));
        Names {
            prefix: format!("{base}-{}-g", &owner[..OWNER_DIGITS]),
        }
    }

    /// Returns the `current` naming schemes, plus this sink's former schemes, which are recovered
    /// from the incarnation names in `known`. A sink has former schemes because adding or removing
    /// views changes the `<base>` part of the names.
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

    /// Returns the prefix that all incarnation names of this view share.
    #[must_use]
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Returns the name for a new incarnation. The name includes a hash of `next`, the checkpoint
    /// to be written, which is unique to each write attempt. A late request from an earlier attempt
    /// therefore goes to an incarnation that nobody reads.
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

    /// Returns the epoch of the worker that created the incarnation `name`, or `None` if `name`
    /// does not follow this scheme.
    #[must_use]
    pub fn epoch_of(&self, name: &str) -> Option<u64> {
        let (generation, rest) = name.strip_prefix(&self.prefix)?.split_once("-e")?;
        let (epoch, attempt) = rest.split_once('-')?;
        let is_ours = generation.parse::<u64>().is_ok()
            && attempt.len() == ATTEMPT_DIGITS
            && attempt.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_ours { epoch.parse().ok() } else { None }
    }

    /// Returns whether the incarnation `name` was left incomplete by a worker with an epoch below
    /// `epoch`. Unlike the result of [`Names::unread`], this result is safe to act on between write
    /// attempts, when a checkpoint write of the current epoch may still be in flight.
    #[must_use]
    pub fn is_abandoned_before(&self, name: &str, known: &Incarnations, epoch: u64) -> bool {
        epoch > 0 && self.unread(name, known, epoch - 1, 0, 0) == Some(Unread::Abandoned)
    }

    /// Returns why the worker with `epoch` may delete the incarnation `name`, or `None` if it must
    /// be kept. A retired incarnation is kept for `grace_ms`.
    ///
    /// The caller may have been fenced without knowing it yet, so an incarnation of a higher epoch
    /// is always kept. An incarnation of a lower epoch cannot become active later: the
    /// compare-and-set that would activate it expects a checkpoint of that epoch, but the stored
    /// checkpoint has the caller's epoch or a newer one.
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
    fn the_epoch_is_parsed_only_from_a_well_formed_name() {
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
