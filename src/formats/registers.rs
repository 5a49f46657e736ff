//! Numbers in the registers of Modbus devices. A register has 16 bits, and a number one, two or four of them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The data type of a register value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Type {
    /// 16 bits.
    #[default]
    U16,
    /// 16 bits with a sign.
    I16,
    /// 32 bits.
    U32,
    /// 32 bits with a sign.
    I32,
    /// 64 bits.
    U64,
    /// 64 bits with a sign.
    I64,
    /// A 32-bit float.
    F32,
    /// A 64-bit float.
    F64,
}

impl Type {
    /// All types, the shortest first.
    pub const ALL: [Self; 8] = [Self::U16, Self::I16, Self::U32, Self::I32, Self::F32, Self::U64, Self::I64, Self::F64];

    /// How many registers it takes.
    pub const fn registers(self) -> usize {
        match self {
            Self::U16 | Self::I16 => 1,
            Self::U32 | Self::I32 | Self::F32 => 2,
            Self::U64 | Self::I64 | Self::F64 => 4,
        }
    }

    /// Its name in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::U16 => "u16",
            Self::I16 => "i16",
            Self::U32 => "u32",
            Self::I32 => "i32",
            Self::U64 => "u64",
            Self::I64 => "i64",
            Self::F32 => "f32",
            Self::F64 => "f64",
        }
    }
}

/// The byte order of a number; `a` is the most significant byte.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Order {
    /// Big-endian, as in the specification.
    #[default]
    Abcd,
    /// The last register first.
    Cdab,
    /// The bytes of each register swapped.
    Badc,
    /// Bytes and words are both swapped.
    Dcba,
}

impl Order {
    /// All orders, the usual one first.
    pub const ALL: [Self; 4] = [Self::Abcd, Self::Cdab, Self::Badc, Self::Dcba];

    /// Its name in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Abcd => "abcd",
            Self::Cdab => "cdab",
            Self::Badc => "badc",
            Self::Dcba => "dcba",
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Decodes these registers. The result may be NaN.
pub fn number(words: &[u16], of: Type, order: Order) -> f64 {
    let bits = bits(words, order);
    match of {
        Type::U16 | Type::U32 | Type::U64 => bits as f64,
        Type::I16 => f64::from(bits as u16 as i16),
        Type::I32 => f64::from(bits as u32 as i32),
        Type::I64 => bits as i64 as f64,
        Type::F32 => f64::from(f32::from_bits(bits as u32)),
        Type::F64 => f64::from_bits(bits),
    }
}

/// Whether these registers hold the missing-value sentinel `none`, signed or unsigned.
pub fn is_none(words: &[u16], of: Type, order: Order, none: f64) -> bool {
    let number = number(words, of, order);
    match of {
        Type::F32 => number as f32 == none as f32,
        Type::F64 => number == none,
        _ => number == none || bits(words, order) as f64 == none,
    }
}

/// A number times ten to the power that a register holds, as SunSpec scales. `None` if that is no exponent from -10 to 10.
pub fn scaled(number: f64, factor: u16) -> Option<f64> {
    let exponent = i32::from(factor as i16);
    // Dividing avoids spurious trailing digits.
    let power = (exponent.abs() <= 10).then(|| 10_f64.powi(exponent.abs()))?;
    Some(if exponent < 0 { number / power } else { number * power })
}

/// One bit of these registers; bit 0 is the least significant.
pub fn bit(words: &[u16], order: Order, bit: u8) -> f64 {
    (bits(words, order).checked_shr(bit.into()).unwrap_or(0) & 1) as f64
}

fn bits(words: &[u16], order: Order) -> u64 {
    let add = |bits: u64, word: &u16| {
        let word = if matches!(order, Order::Badc | Order::Dcba) { word.swap_bytes() } else { *word };
        bits << 16 | u64::from(word)
    };
    match order {
        Order::Abcd | Order::Badc => words.iter().fold(0, add),
        Order::Cdab | Order::Dcba => words.iter().rev().fold(0, add),
    }
}

/// The four tables of a device.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Table {
    /// Writable bits.
    Coil,
    /// Read-only bits.
    Discrete,
    /// Writable registers.
    Holding,
    /// Read-only registers.
    Input,
}

impl Table {
    /// All tables, in the order of their functions.
    pub const ALL: [Self; 4] = [Self::Coil, Self::Discrete, Self::Holding, Self::Input];

    /// Its name in the configuration.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Coil => "coil",
            Self::Discrete => "discrete",
            Self::Holding => "holding",
            Self::Input => "input",
        }
    }

    /// Whether it holds switches.
    pub const fn has_bits(self) -> bool {
        matches!(self, Self::Coil | Self::Discrete)
    }

    /// Maximum registers or bits per request.
    pub const fn count_max(self) -> usize {
        if self.has_bits() { 2000 } else { 125 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_read_in_every_type_and_order() {
        // 21.5 is 0x41AC0000.
        for (order, words) in [
            (Order::Abcd, [0x41AC, 0x0000]),
            (Order::Cdab, [0x0000, 0x41AC]),
            (Order::Badc, [0xAC41, 0x0000]),
            (Order::Dcba, [0x0000, 0xAC41]),
        ] {
            assert_eq!(number(&words, Type::F32, order), 21.5, "{order}");
        }
        let long = 21.5_f64.to_bits();
        let long = [48, 32, 16, 0].map(|shift| (long >> shift) as u16);
        assert_eq!(number(&long, Type::F64, Order::Abcd), 21.5);
        assert_eq!(number(&[0xFFFF, 0xFFFE], Type::I32, Order::Abcd), -2.0);
        assert_eq!(number(&[0xFFFF, 0xFFFE], Type::U32, Order::Abcd), 4_294_967_294.0);
        assert_eq!(number(&[0xFF9C], Type::I16, Order::Abcd), -100.0);
        assert_eq!(number(&[0xFFFF; 4], Type::I64, Order::Abcd), -1.0);
    }

    #[test]
    fn the_missing_value_marker_may_be_signed_or_unsigned() {
        let is = |word, none| is_none(&[word], Type::I16, Order::Abcd, none);
        assert!(is(0x8000, 32768.0) && is(0x8000, -32768.0) && !is(0x7FFF, 32768.0));
        assert!(is_none(&[0xFFFF; 4], Type::U64, Order::Abcd, u64::MAX as f64));
        let odd = (-999.9_f32).to_bits();
        assert!(is_none(&[(odd >> 16) as u16, odd as u16], Type::F32, Order::Abcd, -999.9));
    }
}
