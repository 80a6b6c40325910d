//! Compiles components, in this process or in a separate one.
//!
//! ```text
//!   this process ── component ──> standard input ──> the same program: limits itself, compiles
//!        ^                                                              │
//!        └── checks origin and seal <── standard output <── artifact ───┘  or the reason against it
//! ```
//!
//! A file can be made so that compiling it takes any amount of memory and time. A separate process
//! can be killed when it exceeds a limit, and the host continues.

use std::ffi::OsString;
use std::io::{self, Read, Write};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Child, Command, ExitCode, ExitStatus, Stdio};
use std::sync::mpsc;
use std::time::Duration;

#[cfg(target_os = "linux")]
use rustix::process::Signal;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use wasmtime::Strategy;

use crate::artifact::{Artifact, Origin};
use crate::binary::Binary;
use crate::error::LoadError;
use crate::runtime;

/// A compiler process that has not ended after this many times its CPU limit is stuck.
const PATIENCE: u32 = 5;

/// SIGXCPU, which the kernel sends to a process that has reached its CPU time limit.
const TIME_IS_UP: i32 = 24;

/// The maximum number of threads in a compiler process. Each takes memory, so their number must not
/// grow with the machine.
const THREADS: usize = 8;

/// The exit code of a compiler process that says on standard output why it refuses a component.
const REFUSED: u8 = 3;

/// The maximum length of a compiler process's error message, in bytes.
const REASON: usize = 4 << 10;

/// The environment variable that makes a compiler process use Winch. It is not an argument, because
/// programs that embed the runtime parse a fixed list of arguments.
const USE_WINCH: &str = "MZ_WASM_SINK_WINCH";

/// Where components are compiled.
#[derive(Clone, Debug, Default)]
pub enum Compiler {
    /// In this process, without limits: only for components that the caller trusts.
    #[default]
    Here,
    /// In a process that is started for each component.
    Process(CompilerProcess),
}

/// A program that calls [`compile_for_parent`], and its resource limits.
#[derive(Clone, Debug)]
pub struct CompilerProcess {
    /// The executable. It must be the current program, so that the compiler is the same.
    pub program: PathBuf,
    /// The arguments that make the program call `compile_for_parent`. That function's two
    /// arguments, `memory` and `seconds`, are appended to them.
    pub arguments: Vec<OsString>,
    /// Bytes of memory. Set by the operator as `limits.component.compile_memory`.
    pub memory: u64,
    /// CPU time in whole seconds. It does not depend on how busy the machine is. Set by the
    /// operator as `limits.component.compile_timeout`.
    pub timeout: Duration,
    /// Bytes of compiled code. Set by the operator as `limits.component.compiled_size`.
    pub compiled_size: u64,
}

impl Compiler {
    /// Compiles a component whose structure is within the limits.
    pub(crate) fn compile(
        &self,
        engine: &wasmtime::Engine,
        strategy: Strategy,
        origin: &Origin,
        binary: &Binary,
    ) -> Result<Artifact, LoadError> {
        match self {
            Self::Here => Artifact::compile(engine, origin, &binary.bytes)
                .map_err(|error| binary.refused(&format!("{error:#}"))),
            Self::Process(process) => process.compile(strategy, origin, binary),
        }
    }
}

/// How a compiler process has ended.
struct Ended {
    status: ExitStatus,
    output: Vec<u8>,
    /// The beginning of the process's standard error.
    errors: String,
}

impl CompilerProcess {
    fn compile(
        &self,
        strategy: Strategy,
        origin: &Origin,
        binary: &Binary,
    ) -> Result<Artifact, LoadError> {
        let failed = |reason: String| LoadError::Compiler {
            path: binary.path().to_owned(),
            reason,
        };
        let child = self
            .start(strategy)
            .map_err(|error| failed(format!("it cannot be started: {error}")))?;
        let ended = self
            .wait(child, &binary.bytes)
            .map_err(|error| failed(error.to_string()))?;
        let in_time = |ended: &Ended| ended.status.signal() != Some(TIME_IS_UP);
        let Some(ended) = ended.filter(in_time) else {
            let seconds = self.seconds();
            return Err(binary.over(
                "takes too long to compile",
                "compile_timeout",
                format!("{seconds} s"),
            ));
        };
        if ended.output.len() as u64 > self.compiled_size {
            return Err(binary.over(
                "is too large after compilation",
                "compiled_size",
                format!("{} bytes", self.compiled_size),
            ));
        }
        match ended.status.code() {
            Some(0) => Artifact::of_own_bytes(origin, ended.output)
                .ok_or_else(|| failed("its output does not belong to this component".to_owned())),
            Some(code) if code == i32::from(REFUSED) => {
                Err(binary.refused(&String::from_utf8_lossy(&ended.output)))
            }
            _ if is_out_of_memory(&ended.errors) => Err(binary.over(
                "needs too much memory to compile",
                "compile_memory",
                format!("{} bytes", self.memory),
            )),
            _ => {
                tracing::debug!(errors = ended.errors, "the compiler failed");
                Err(failed(ended.status.to_string()))
            }
        }
    }

    fn seconds(&self) -> u64 {
        self.timeout.as_secs().max(1)
    }

    fn start(&self, strategy: Strategy) -> io::Result<Child> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Command::new(&self.program)
            .args(&self.arguments)
            .arg(self.memory.to_string())
            .arg(self.seconds().to_string())
            // Some variables are secrets, and the compiler needs no variables.
            .env_clear()
            .envs((strategy == Strategy::Winch).then_some((USE_WINCH, "1")))
            .env("RAYON_NUM_THREADS", cores.min(THREADS).to_string())
            // An interrupt from the terminal must reach only this process.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
    }

    /// Sends the component to `child` and collects its output. Returns `None` on a timeout.
    fn wait(&self, mut child: Child, component: &[u8]) -> io::Result<Option<Ended>> {
        let input = child.stdin.take();
        let output = child.stdout.take();
        let errors = child.stderr.take();
        let (tell, told) = mpsc::channel();
        let most = self.compiled_size.saturating_add(1);
        std::thread::scope(|scope| {
            // This fails if the process has ended early. Its output then says why.
            scope.spawn(move || input.map(|mut input| input.write_all(component)));
            // The output ends with the process, or is cut off at `most` bytes.
            scope.spawn(move || tell.send(read(output, most)));
            let output = told.recv_timeout(self.timeout.saturating_mul(PATIENCE));
            // Killing a process that has exited is a no-op. Its pipes close, so both threads end.
            child.kill()?;
            let status = child.wait()?;
            let Ok(output) = output else {
                return Ok(None);
            };
            let errors = read(errors, REASON as u64)?;
            Ok(Some(Ended {
                status,
                output: output?,
                errors: String::from_utf8_lossy(&errors).into_owned(),
            }))
        })
    }
}

/// Reads at most `most` bytes from `stream`.
fn read(stream: Option<impl Read>, most: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if let Some(stream) = stream {
        stream.take(most).read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

/// Whether `errors` has the out-of-memory message of Rust's allocator or of the operating system.
fn is_out_of_memory(errors: &str) -> bool {
    errors.contains("memory allocation of") || errors.contains("Cannot allocate memory")
}

/// The entry point of a [`CompilerProcess`]: compiles the component on standard input, and writes
/// the result to standard output.
///
/// The process first limits itself to `memory` bytes and to `seconds` of CPU time.
pub fn compile_for_parent(memory: u64, seconds: u64) -> ExitCode {
    let compiled = limit(memory, seconds)
        .map_err(|error| format!("cannot set resource limits for the compiler: {error}"))
        .and_then(|()| compile(io::stdin().lock()));
    let (code, output) = match &compiled {
        Ok(artifact) => (ExitCode::SUCCESS, artifact.as_bytes()),
        Err(reason) => (ExitCode::from(REFUSED), reason.as_bytes()),
    };
    let mut stdout = io::stdout().lock();
    match stdout.write_all(output).and_then(|()| stdout.flush()) {
        Ok(()) => code,
        // The parent has gone.
        Err(_) => ExitCode::FAILURE,
    }
}

/// Sets the resource limits of this process, which dies if it exceeds them.
fn limit(memory: u64, seconds: u64) -> io::Result<()> {
    // A parent that is killed cannot stop its compiler process, so have the kernel do so.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(Signal::KILL))?;
    // `RLIMIT_DATA` counts private writable memory, but not address space that is only reserved.
    // macOS counts both, and rejects any useful limit with EINVAL.
    if !cfg!(target_os = "macos") {
        lower(Resource::Data, memory, memory)?;
    }
    // At the soft limit the kernel sends SIGXCPU, from which the parent recognises a timeout. At
    // the hard limit it kills the process.
    lower(Resource::Cpu, seconds, seconds.saturating_add(1))?;
    lower(Resource::Core, 0, 0)
}

/// Sets the soft and hard limits of `resource`, both capped at the existing hard limit.
fn lower(resource: Resource, current: u64, maximum: u64) -> io::Result<()> {
    let now = getrlimit(resource).maximum.unwrap_or(u64::MAX);
    let limit = Rlimit {
        current: Some(current.min(now)),
        maximum: Some(maximum.min(now)),
    };
    Ok(setrlimit(resource, limit)?)
}

fn compile(mut input: impl Read) -> Result<Artifact, String> {
    let mut component = Vec::new();
    let read = input.read_to_end(&mut component);
    read.map_err(|error| format!("the component cannot be read: {error}"))?;
    let strategy = std::env::var_os(USE_WINCH).map_or(Strategy::Cranelift, |_| Strategy::Winch);
    let engine = runtime::new(strategy, None).map_err(|error| error.to_string())?;
    let origin = Origin::new(&engine, &crate::binary::digest(&component));
    Artifact::compile(&engine, &origin, &component).map_err(|error| {
        let mut reason = format!("{error:#}");
        reason.truncate(reason.floor_char_boundary(REASON));
        reason
    })
}
