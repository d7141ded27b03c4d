//! Reads and writes the binary form of a `numeric`, as described in PostgreSQL's `numeric.c`.
//!
//! JSON has only finite numbers, but the SQL/JSON functions can put NaN or an infinity into a `jsonb`.

use crate::value::{VARLENA_HEADER, varlena_header};

/// The bits of the first word that identify the format.
const FORMAT_MASK: u16 = 0xC000;
const NEGATIVE: u16 = 0x4000;
const SHORT: u16 = 0x8000;
const SPECIAL: u16 = 0xC000;
const POSITIVE_INFINITY: u16 = 0xD000;
const NEGATIVE_INFINITY: u16 = 0xF000;
const SCALE_MASK: u16 = 0x3FFF;
const SHORT_NEGATIVE: u16 = 0x2000;
const SHORT_SCALE_MASK: u16 = 0x1F80;
const SHORT_SCALE_SHIFT: u16 = 7;
const SHORT_WEIGHT_SIGN: u16 = 0x0040;
const SHORT_WEIGHT_MASK: u16 = 0x003F;

/// A `numeric` value in its binary form. `==` compares values, so 1.0 equals 1.
#[derive(Clone, Copy)]
pub struct Numeric<'a>(&'a [u8]);

/// The decoded fields of a finite `numeric`, whose digits are in base 10,000.
struct Parts<'a> {
    is_negative: bool,
    /// The exponent of the first digit group: that group is multiplied by 10,000 to this power.
    weight: i32,
    /// The number of decimal digits shown after the point.
    scale: usize,
    /// Groups of four decimal digits, most significant first. The first and last groups are never zero.
    groups: &'a [[u8; 2]],
}

impl<'a> Numeric<'a> {
    /// Wraps the bytes of a `numeric`, which must include the four-byte varlena header.
    pub fn from_varlena(varlena: &'a [u8]) -> Self {
        Numeric(varlena)
    }

    pub fn varlena(self) -> &'a [u8] {
        self.0
    }

    /// The text of NaN or an infinity; `None` for a finite number.
    pub fn special(self) -> Option<&'static str> {
        match u16::from_ne_bytes([self.0[VARLENA_HEADER], self.0[VARLENA_HEADER + 1]]) {
            POSITIVE_INFINITY => Some("Infinity"),
            NEGATIVE_INFINITY => Some("-Infinity"),
            header => (header & FORMAT_MASK == SPECIAL).then_some("NaN"),
        }
    }

    /// Decodes the sign, weight, scale and digits. The number must be finite.
    fn parts(self) -> Parts<'a> {
        let (words, _) = self.0[VARLENA_HEADER..].as_chunks();
        let header = u16::from_ne_bytes(words[0]);
        if header & FORMAT_MASK == SHORT {
            Parts {
                is_negative: header & SHORT_NEGATIVE != 0,
                // The weight is a seven-bit number in two's complement, so its sign bit counts as -64.
                weight: i32::from(header & SHORT_WEIGHT_MASK)
                    - i32::from(header & SHORT_WEIGHT_SIGN),
                scale: usize::from((header & SHORT_SCALE_MASK) >> SHORT_SCALE_SHIFT),
                groups: &words[1..],
            }
        } else {
            Parts {
                is_negative: header & FORMAT_MASK == NEGATIVE,
                weight: i32::from(i16::from_ne_bytes(words[1])),
                scale: usize::from(header & SCALE_MASK),
                groups: &words[2..],
            }
        }
    }

    /// The length of the server's text output, in bytes. `1e131071` takes ten bytes as a `numeric` and 131,072 as text.
    pub fn text_size(self) -> usize {
        if let Some(text) = self.special() {
            return text.len();
        }
        let parts = self.parts();
        let integer_digits = match (parts.groups.first(), usize::try_from(parts.weight)) {
            (Some(&first), Ok(weight)) => {
                // The first group is shown without leading zeros, and each of the others with four digits.
                let first_digits = u16::from_ne_bytes(first).checked_ilog10().unwrap_or(0) + 1;
                first_digits as usize + 4 * weight
            }
            // Zero has no groups, and a pure fraction has a negative weight. Both show the integer part "0".
            _ => 1,
        };
        let (sign, point) = (usize::from(parts.is_negative), usize::from(parts.scale > 0));
        sign + integer_digits + point + parts.scale
    }

    /// The text of `trim_scale(number)`, at most 147,457 bytes. Equal numbers have equal texts.
    pub fn trimmed_text(self) -> String {
        if let Some(text) = self.special() {
            return text.to_owned();
        }
        let Parts {
            is_negative,
            weight,
            groups,
            ..
        } = self.parts();
        let zero_groups = |count: i32| "0000".repeat(usize::try_from(count).unwrap_or(0));
        // Write four digits per group. The zero groups between the stored groups and the decimal point are not stored,
        // so add them: in front for a number below 1 (including the integer part), and behind for one such as 1e8.
        let mut text = zero_groups(-weight);
        for &group in groups {
            let digit = |power| char::from(b'0' + (u16::from_ne_bytes(group) / power % 10) as u8);
            text.extend([1000, 100, 10, 1].map(digit));
        }
        text.push_str(&zero_groups(weight + 1 - groups.len() as i32));
        let integer_digits = 4 * (usize::try_from(weight).unwrap_or(0) + 1);
        let has_fraction = text.len() > integer_digits;
        if has_fraction {
            text.truncate(text.trim_end_matches('0').len());
            text.insert(integer_digits, '.');
        }
        // Replaces the leading zeros of the first group with the sign. The group's last digit always stays.
        let first_digits = text.bytes().take(3);
        let padding = first_digits.take_while(|&digit| digit == b'0').count();
        text.replace_range(..padding, if is_negative { "-" } else { "" });
        text
    }
}

impl PartialEq for Numeric<'_> {
    fn eq(&self, other: &Self) -> bool {
        if self.special().is_some() || other.special().is_some() {
            return self.0 == other.0;
        }
        // Equal numbers can differ only in scale, because the server normalizes the rest: even zero has only one form.
        let (a, b) = (self.parts(), other.parts());
        (a.is_negative, a.weight, a.groups) == (b.is_negative, b.weight, b.groups)
    }
}

/// Encodes a JSON number as the server would store it. The number must be within the range of `numeric`.
pub fn encode(text: &str) -> Vec<u8> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (_, fraction) = mantissa.split_once('.').unwrap_or_default();
    // The power of ten that the last digit stands for.
    let last_power = exponent.parse().unwrap_or(0) - fraction.len() as i32;
    let (mut groups, mut weight) = (Vec::<u16>::new(), 0);
    // Add each nonzero digit to its group of four, from right to left, so that the first and last groups are not zero.
    let digits_from_right = mantissa.bytes().rev().filter(u8::is_ascii_digit);
    for (power, digit) in (last_power..).zip(digits_from_right) {
        if digit != b'0' {
            let (group_weight, power_in_group) = (power.div_euclid(4), power.rem_euclid(4) as u32);
            // Prepend zero groups until `groups[0]` is this digit's group.
            let missing_groups = if groups.is_empty() {
                1
            } else {
                group_weight - weight
            };
            groups.splice(..0, (0..missing_groups).map(|_| 0));
            groups[0] += u16::from(digit - b'0') * 10_u16.pow(power_in_group);
            weight = group_weight;
        }
    }
    let sign = u16::from(text.starts_with('-') && !groups.is_empty()); // Zero is never negative.
    let scale = (-last_power).max(0) as u16;
    // Like the server, use the short format if its one header word can hold the scale and the seven-bit weight.
    let is_short = scale <= SHORT_SCALE_MASK >> SHORT_SCALE_SHIFT && (-64..64).contains(&weight);
    let mut words = if is_short {
        let weight = weight as u16 & (SHORT_WEIGHT_SIGN | SHORT_WEIGHT_MASK);
        vec![SHORT | (sign * SHORT_NEGATIVE) | (scale << SHORT_SCALE_SHIFT) | weight]
    } else {
        vec![(sign * NEGATIVE) | scale, weight as u16]
    };
    words.extend(groups);
    let header = varlena_header(VARLENA_HEADER + 2 * words.len());
    let content = words.into_iter().flat_map(u16::to_ne_bytes);
    header.into_iter().chain(content).collect()
}

#[cfg(any(test, feature = "pg_test"))]
pub mod tests {
    use super::*;
    use crate::value::Json;
    use crate::value::tests::json_of_numeric;

    /// A `jsonb` number for tests without a server.
    pub fn json_number(number: i64) -> Json<'static> {
        json_of_numeric(&encode(&number.to_string()))
    }

    #[test]
    fn text_size_and_trimmed_text_are_correct_in_both_formats() {
        for (number, size, trimmed) in [
            ("0", 1, "0"),
            ("-0.00", 4, "0"),
            ("-1.50", 5, "-1.5"),
            ("9999", 4, "9999"),
            ("10000", 5, "10000"),
            ("120034.560", 10, "120034.56"),
            ("-0.0500", 7, "-0.05"),
            ("1e-8", 10, "0.00000001"),
            ("25e-80", 82, &format!("0.{}25", "0".repeat(78))),
            ("-1e131071", 131_073, &format!("-1{}", "0".repeat(131_071))),
        ] {
            let varlena = encode(number);
            let numeric = Numeric::from_varlena(&varlena);
            assert_eq!(numeric.text_size(), size);
            assert_eq!(numeric.trimmed_text(), trimmed);
        }
    }
}
