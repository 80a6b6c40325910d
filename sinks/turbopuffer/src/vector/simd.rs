//! Parses the usual elements of an embedding, such as `-0.0123,`, with WebAssembly's SIMD instructions.
//!
//! Native tests cannot run this code. The end-to-end test `vectors_keep_the_exact_bits_of_every_number` does.

use std::arch::wasm32::*;

/// Parses leading elements of `text` into `numbers`, until one needs the general parser, as the last one
/// does. Removes them with their commas, and returns their count.
///
/// The loop has no calls, so that its constants stay in registers.
#[inline(never)]
pub(super) fn parse_fractions(text: &mut &[u8], numbers: &mut [[u8; 4]]) -> usize {
    let mut rest = *text;
    let mut count = 0;
    for slot in numbers {
        let Some((number, len)) = rest.first_chunk().and_then(parse_fraction) else {
            break;
        };
        *slot = number.to_le_bytes();
        rest = &rest[len + 1..];
        count += 1;
    }
    *text = rest;
    count
}

/// The number before the first comma, and its length.
///
/// The digits, padded to 14 with zeros, and 10^14 are exact in an `f64`, so the quotient is correctly
/// rounded.
#[inline(always)]
fn parse_fraction(text: &[u8; 17]) -> Option<(f32, usize)> {
    const ZERO: &[u8; 16] = b"0.00000000000000";
    const MAX_DIGITS: &[u8; 16] = &[0, 0, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9, 9];
    /// The 16 bytes from `16 - n` select the first `n` lanes.
    static MASKS: [[u8; 16]; 2] = [[0xff; 16], [0; 16]];

    let commas = u8x16_bitmask(u8x16_eq(load(text)?, u8x16_splat(b',')));
    let len = commas.trailing_zeros() as usize;
    let sign = text[0] == b'-';
    if !(4..16).contains(&len) {
        return None;
    }
    let mask = load(&MASKS.as_flattened()[16 + usize::from(sign) - len..])?;
    let unsigned = load(&text[usize::from(sign)..])?;
    let digits = v128_and(v128_xor(unsigned, load(ZERO)?), mask);
    if v128_any_true(u8x16_sub_sat(digits, load(MAX_DIGITS)?)) {
        return None;
    }
    let pairs = u16x8_shr(i16x8_mul(digits, i16x8_splat(10 << 8 | 1)), 8);
    let fours = i32x4_dot_i16x8(pairs, i32x4_splat(1 << 16 | 100));
    let fours = i16x8_narrow_i32x4(fours, fours);
    let eights = i64x2_extract_lane::<0>(i32x4_dot_i16x8(fours, i32x4_splat(1 << 16 | 10_000)));
    let wide = ((eights & 0xffff_ffff) * 100_000_000 + (eights >> 32)) as f64 / 1e14;
    let bits = (wide as f32).to_bits() | u32::from(sign) << 31;
    (!super::is_tie(wide)).then_some((f32::from_bits(bits), len))
}

/// The first 16 bytes. This compiles to one load, without the unsafe `v128_load`.
#[inline(always)]
fn load(bytes: &[u8]) -> Option<v128> {
    let lanes = u128::from_le_bytes(*bytes.first_chunk()?);
    Some(u64x2(lanes as u64, (lanes >> 64) as u64))
}
