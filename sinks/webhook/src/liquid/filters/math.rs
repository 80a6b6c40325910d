//! Arithmetic, always on 64-bit floats.

use super::Filter;

const MAX_SAFE_INTEGER: f64 = ((1_u64 << 53) - 1) as f64;

pub(super) fn find(name: &str) -> Option<Filter> {
    Some(Filter::Math(match name {
        "abs" => |x, _| x.abs(),
        "ceil" => |x, _| x.ceil(),
        "floor" => |x, _| x.floor(),
        "at_least" => |x, args| args.0.iter().fold(x, |x, y| x.max(y.operand())),
        "at_most" => |x, args| args.0.iter().fold(x, |x, y| x.min(y.operand())),
        "plus" => |x, args| x + args.number(0),
        "minus" => |x, args| x - args.number(0),
        "times" => |x, args| x * args.number(0),
        "divided_by" => |x, args| {
            let quotient = x / args.number(0);
            if args.number_or(1, 0.0) == 0.0 {
                quotient
            } else {
                quotient.floor()
            }
        },
        "modulo" => |x, args| {
            let divisor = args.number(0);
            (x % divisor + divisor) % divisor
        },
        "round" => |x, args| round(x, args.number_or(0, 0.0)).unwrap_or(x),
        _ => return None,
    }))
}

/// Moves the point in the decimal text, so that 1.005 rounds up although its float is below it.
fn round(x: f64, digits: f64) -> Option<f64> {
    let shift = |x: f64, by: f64| format!("{x}e{by}").parse::<f64>().ok();
    let scaled = shift(x, digits).filter(|scaled| scaled.abs() <= MAX_SAFE_INTEGER)?;
    shift(scaled.round(), -digits)
}
