//! Which WASI imports the sandbox provides.

/// Each package with its interfaces, and what they allow.
const PACKAGES: [(&str, &[&str], &str); 6] = [
    (
        "cli",
        &[
            "environment",
            "exit",
            "stderr",
            "stdin",
            "stdout",
            "terminal-input",
            "terminal-output",
            "terminal-stderr",
            "terminal-stdin",
            "terminal-stdout",
        ],
        "print log lines (rate-limited); no input or environment",
    ),
    (
        "clocks",
        &["monotonic-clock", "wall-clock"],
        "read the time and set timers",
    ),
    (
        "filesystem",
        &["preopens", "types"],
        "nothing: there are no files",
    ),
    (
        "io",
        &["error", "poll", "streams"],
        "wait for its own timers and streams",
    ),
    (
        "random",
        &["insecure", "insecure-seed", "random"],
        "get random bytes",
    ),
    (
        "sockets",
        &[
            "instance-network",
            "ip-name-lookup",
            "network",
            "tcp",
            "tcp-create-socket",
            "udp",
            "udp-create-socket",
        ],
        "nothing: sockets are denied",
    ),
];

/// What a WASI import allows, or `None` if the sandbox does not provide it without a capability.
pub fn describe_wasi(import: &str) -> Option<&'static str> {
    let (name, patch) = import.strip_prefix("wasi:")?.split_once("@0.2.")?;
    patch.parse::<u32>().ok()?;
    let (package, interface) = name.split_once('/')?;
    let (_, interfaces, allows) = PACKAGES.iter().find(|(name, ..)| *name == package)?;
    interfaces.contains(&interface).then_some(*allows)
}

pub(crate) fn is_wasi_0_3(import: &str) -> bool {
    import.starts_with("wasi:") && import.contains("@0.3.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_released_versions_of_known_interfaces_are_provided() {
        for import in ["wasi:io/poll@0.2.0", "wasi:cli/stdout@0.2.99"] {
            assert!(describe_wasi(import).is_some(), "{import}");
        }
        for import in [
            "wasi:io/poll",
            "wasi:io/poll@0.2.",
            "wasi:io/poll@0.2.0-rc-2023-11-10",
            "wasi:cli/stdout@0.3.0",
            "wasi:cli/run@0.2.0",
            "wasi:keyvalue/store@0.2.0",
            "wasi:http/outgoing-handler@0.2.0",
        ] {
            assert_eq!(describe_wasi(import), None, "{import}");
        }
    }
}
