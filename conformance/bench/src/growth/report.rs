//! Compares the costs of a step at both sizes.

use crate::mib;
use crate::process::Usage;

/// The most that CPU time and requests may grow with ten times the input.
const MAX_GROWTH: f64 = 12.0;

/// The most that peak memory may grow. Each command runs with memory settings below this.
const MAX_MEMORY_GROWTH_MIB: f64 = 32.0;

/// Smaller costs count as these, because the kernel counts CPU time in hundredths of a second, and
/// timers add a few requests.
const MIN_CPU_SECONDS: f64 = 0.03;
const MIN_REQUESTS: f64 = 5.0;

/// What one command has cost.
pub struct Step {
    pub name: &'static str,
    pub usage: Usage,
    pub requests: Requests,
}

/// The requests that the servers have received.
#[derive(Clone, Copy, Default)]
pub struct Requests {
    pub target: u64,
    /// Statements, apart from `FETCH`, whose number follows the elapsed time.
    pub materialize: u64,
}

pub fn print_header() {
    println!(
        "{:<30}{:>22}{:>22}{:>24}{:>22}",
        "", "CPU seconds", "peak MiB", "requests to target", "to Materialize"
    );
}

pub fn print_legend() {
    println!(
        "\nEach column has the usual size, the larger one, and the growth. A mark means more than \
         {MAX_GROWTH} times the CPU time or requests, or over {MAX_MEMORY_GROWTH_MIB} MiB more memory."
    );
}

/// Prints a line, and returns its marks.
pub fn print_step(usual: &Step, larger: &Step) -> String {
    let both = |cost: fn(&Step) -> f64| [cost(usual), cost(larger)];
    let growth = |[usual, larger]: [f64; 2], min: f64| larger.max(min) / usual.max(min);
    let cpu = both(|step| step.usage.cpu_seconds);
    let memory = both(|step| mib(step.usage.peak_bytes));
    let target = both(|step| step.requests.target as f64);
    let materialize = both(|step| step.requests.materialize as f64);
    let cpu_growth = growth(cpu, MIN_CPU_SECONDS);
    let memory_growth = memory[1] - memory[0];
    let target_growth = growth(target, MIN_REQUESTS);
    let materialize_growth = growth(materialize, MIN_REQUESTS);

    let mut marks = Vec::new();
    if cpu_growth > MAX_GROWTH {
        marks.push("CPU");
    }
    if memory_growth > MAX_MEMORY_GROWTH_MIB {
        marks.push("MEMORY");
    }
    if target_growth.max(materialize_growth) > MAX_GROWTH {
        marks.push("REQUESTS");
    }
    let marks = marks.join(" ");
    let columns = [
        format!("  {:<28}", usual.name),
        format!("{:>8.2}{:>7.2}{cpu_growth:>6.1}x", cpu[0], cpu[1]),
        format!("{:>9.0}{:>6.0}{memory_growth:>+7.0}", memory[0], memory[1]),
        format!("{:>9}{:>8}{target_growth:>6.1}x", target[0], target[1]),
        format!("{:>9}{:>6}", materialize[0], materialize[1]),
        format!("{materialize_growth:>6.1}x  {marks}"),
    ];
    println!("{}", columns.concat().trim_end());
    marks
}
