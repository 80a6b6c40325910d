//! Exact comparison and arithmetic for the integers and decimals of a row.

use std::cmp::Ordering;

use bigdecimal::BigDecimal;

use super::Value;

/// More digits than the product of two values of a `numeric` column has.
const MAX_DIGITS: u64 = 100;

/// More decimal places than a float has on either side of the point. The limit bounds the work of one
/// operation.
const MAX_SCALE: u64 = 400;

impl Value {
    /// The number that `text` spells: a float, unless that would round it.
    pub(super) fn number_of(text: &str) -> Option<Self> {
        let float = Self::Number(text.parse().ok()?);
        if text.len() <= f64::DIGITS as usize {
            return Some(float);
        }
        let exact = parse(text).filter(|exact| float.decimal().as_ref() != Some(exact));
        Some(exact.map_or(float, Self::from))
    }

    /// Whether this is an integer or decimal of a row, or was calculated from one.
    pub(super) fn is_exact(&self) -> bool {
        matches!(self, Self::Exact(_) | Self::Quoted(_))
    }

    /// The value as a decimal, if it is a finite number or a string that spells one. A float stands
    /// for its shortest text.
    pub(super) fn decimal(&self) -> Option<BigDecimal> {
        match self {
            Self::Number(_)
            | Self::Plain(_)
            | Self::Exact(_)
            | Self::Quoted(_)
            | Self::String(_, _) => parse(&self.text()),
            _ => None,
        }
    }

    /// Like [`Self::operand`], without rounding. `None` for an infinity.
    pub(super) fn exact_operand(&self) -> Option<BigDecimal> {
        (self.decimal()).or_else(|| Self::Number(self.operand()).decimal())
    }

    /// Compares two values as numbers.
    pub(super) fn compare_numbers(&self, other: &Self) -> Option<Ordering> {
        let rounded = self.number().partial_cmp(&other.number())?;
        if rounded.is_eq()
            && (self.is_exact() || other.is_exact())
            && let Some((left, right)) = self.exact_operand().zip(other.exact_operand())
        {
            return Some(left.cmp(&right));
        }
        Some(rounded)
    }

    /// A text that equal values share, also if they are different spellings of a number.
    pub(super) fn identity(&self) -> String {
        let exact = self.is_exact().then(|| self.decimal()).flatten();
        exact.map_or_else(|| self.clone(), Self::from).json("")
    }
}

/// Spells a number as JavaScript does wherever a float can hold it, so that released output stays.
impl From<BigDecimal> for Value {
    fn from(number: BigDecimal) -> Self {
        let rounded = Self::Number(number.to_string().parse().unwrap_or(f64::NAN));
        if !is_bounded(&number) {
            rounded
        } else if rounded.decimal().as_ref() == Some(&number) {
            Self::Exact(rounded.text().into())
        } else {
            Self::Exact(number.normalized().to_plain_string().into())
        }
    }
}

fn is_bounded(number: &BigDecimal) -> bool {
    number.digits() <= MAX_DIGITS && number.fractional_digit_count().unsigned_abs() <= MAX_SCALE
}

fn parse(text: &str) -> Option<BigDecimal> {
    // The library also accepts underscores.
    let is_plain = text.len() as u64 <= MAX_DIGITS + MAX_SCALE && text.parse::<f64>().is_ok();
    is_plain.then(|| text.parse().ok())?.filter(is_bounded)
}
