//! The entry point of the compiler subprocess, for programs that embed the runtime.

use std::process::ExitCode;

/// Runs the component compiler and returns its exit code, if the runtime started this process as
/// its compiler subprocess. Returns `None` otherwise.
///
/// Components are untrusted, so the runtime compiles them under resource limits by running the
/// current executable with the arguments `compile MEMORY SECONDS`. Call this first in `main`, and
/// exit if it returns a code.
pub fn compile_if_requested() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != "compile" {
        return None;
    }
    let mut number = || arguments.next()?.to_str()?.parse().ok();
    Some(mz_sink_sandbox::compile_for_parent(number()?, number()?))
}
