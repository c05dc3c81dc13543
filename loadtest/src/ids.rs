//! The ids of a run's promotions, orders and buyers.
//!
//! Invariant: every id is derived from the run id and a number, and can be parsed back. Ids are
//! therefore never stored, and the ledger needs only one byte per order.

use std::fmt;
use std::str::FromStr;
use std::time::{SystemTime, UNIX_EPOCH};

/// The length of a run id. Ids may repeat after 36⁷ milliseconds, about two and a half years.
const DIGITS: usize = 7;

/// The radix of a run id, which uses digits and lowercase letters.
const BASE: u64 = 36;

/// The prefix of a run's promotion and order ids. It keeps runs against one cluster apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct RunId([u8; DIGITS]);

impl RunId {
    /// Creates a run id from the current time. Two runs that start in the same millisecond on
    /// different machines could get the same id. The second then fails to create its promotions and
    /// stops before its first order.
    pub fn now() -> Self {
        let millis =
            SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis());
        // The process id separates runs that start at the same time on one machine.
        let mixed = millis.wrapping_add(u128::from(std::process::id()) * 7919);
        Self::from_number(mixed as u64)
    }

    fn from_number(mut number: u64) -> Self {
        let mut name = [0; DIGITS];
        for digit in name.iter_mut().rev() {
            *digit = b"0123456789abcdefghijklmnopqrstuvwxyz"[(number % BASE) as usize];
            number /= BASE;
        }
        Self(name)
    }

    /// The run id as a string.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("a run id is ASCII")
    }

    /// Appends the id of promotion number `promotion`: `RUN-pNUMBER`.
    pub fn push_promotion(&self, promotion: u32, out: &mut Vec<u8>) {
        self.push(b"-p", u64::from(promotion), out);
    }

    /// Appends the id of order number `order`: `RUN-NUMBER`.
    pub fn push_order(&self, order: u64, out: &mut Vec<u8>) {
        self.push(b"-", order, out);
    }

    fn push(self, separator: &[u8], number: u64, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.0);
        out.extend_from_slice(separator);
        push_number(number, out);
    }

    /// The id of a promotion.
    pub fn promotion(&self, promotion: u32) -> String {
        format!("{self}-p{promotion}")
    }

    /// The id of an order.
    pub fn order(&self, order: u64) -> String {
        format!("{self}-{order}")
    }

    /// Parses the number from a promotion id of this run. Returns `None` for any other id.
    pub fn parse_promotion(&self, name: &str) -> Option<u32> {
        number(self.without_prefix(name)?.strip_prefix('p')?)
    }

    /// Parses the number from an order id of this run. Returns `None` for any other id.
    pub fn parse_order(&self, name: &str) -> Option<u64> {
        number(self.without_prefix(name)?)
    }

    fn without_prefix(self, name: &str) -> Option<&str> {
        name.strip_prefix(self.as_str())?.strip_prefix('-')
    }
}

impl fmt::Display for RunId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Appends the pin (buyer account) of order number `order`. Each order has a different buyer.
pub fn push_pin(order: u64, out: &mut Vec<u8>) {
    out.push(b'b');
    push_number(order, out);
}

/// Appends the address in 10.0.0.0/8 that ends with these three bytes.
pub fn push_ip(last: [u8; 3], out: &mut Vec<u8>) {
    out.extend_from_slice(b"10");
    for byte in last {
        out.push(b'.');
        push_number(u64::from(byte), out);
    }
}

/// Appends a number in decimal.
pub fn push_number(number: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Parses a number as [`push_number`] writes it. Leading zeros are rejected, because they would
/// give one order two ids.
fn number<N: FromStr>(text: &str) -> Option<N> {
    let plain = text.bytes().all(|byte| byte.is_ascii_digit());
    let leading_zero = text.len() > 1 && text.starts_with('0');
    if plain && !leading_zero { text.parse().ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(write: impl Fn(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn names_are_read_back_as_their_numbers() {
        let run = RunId::from_number(123_456_789);
        for number in [0, 7, 10_000_000_000] {
            let name = written(|out| run.push_order(number, out));
            assert_eq!(name, run.order(number));
            assert_eq!(run.parse_order(&name), Some(number));
        }
        let name = written(|out| run.push_promotion(999, out));
        assert_eq!(name, run.promotion(999));
        assert_eq!(run.parse_promotion(&name), Some(999));
    }

    #[test]
    fn foreign_ids_are_not_parsed() {
        let run = RunId::from_number(5);
        let other = RunId::from_number(6);
        assert_eq!(run.parse_order(&other.order(1)), None);
        assert_eq!(run.parse_order(&run.promotion(1)), None);
        assert_eq!(run.parse_promotion(&run.order(1)), None);
        for name in ["", "o-1", "0000005-", "0000005-01", "0000005-+1", "0000005-x"] {
            assert_eq!(run.parse_order(name), None, "{name:?}");
        }
    }

    #[test]
    fn run_ids_have_a_fixed_length() {
        assert_eq!(RunId::from_number(5).as_str(), "0000005");
        assert_eq!(RunId::from_number(u64::MAX).as_str().len(), DIGITS);
        assert_eq!(RunId::now().as_str().len(), DIGITS);
    }
}
