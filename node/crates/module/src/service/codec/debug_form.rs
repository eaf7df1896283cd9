//! Compares values by their `Debug` output, which includes the fields that serde skips. This module performs no I/O.
//!
//! The order of elements is ignored, because hash maps and sets iterate in a different order after a round trip.

use std::fmt::{self, Debug, Write};

use indexmap::IndexMap;

/// Returns the name of a field that differs between two values.
pub(super) fn changed_field(value: &dyn Debug, copy: &dyn Debug) -> Option<String> {
    if Digest::of(value) == Digest::of(copy) {
        return None;
    }
    let value = format!("{value:#?}");
    let copy = format!("{copy:#?}");
    let mut surplus: IndexMap<&str, i64> = IndexMap::new();
    for line in value.lines() {
        *surplus.entry(line).or_default() += 1;
    }
    for line in copy.lines() {
        *surplus.entry(line).or_default() -= 1;
    }
    let (line, _) = surplus.into_iter().find(|(_, count)| *count != 0)?;
    Some(line.split_once(": ").map_or(line, |(name, _)| name).trim().trim_end_matches(',').to_owned())
}

/// The sum of the hashes of the elements of a value, which is much faster to compute than its pretty form.
#[derive(Default, PartialEq)]
struct Digest {
    sum: u64,
    /// The hash of the text since the last separator.
    element: u64,
}

impl Digest {
    fn of(value: &dyn Debug) -> Self {
        let mut digest = Self::default();
        // An implementation that fails does so for both values.
        let _ = write!(digest, "{value:?}");
        digest
    }
}

impl Write for Digest {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        match text {
            ", " | "{" | "}" | "[" | "]" => self.sum = self.sum.wrapping_add(std::mem::take(&mut self.element)),
            _ => self.element = twox_hash::XxHash3_64::oneshot_with_seed(self.element, text.as_bytes()),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{HashMap, HashSet};

    use super::*;

    #[test]
    fn order_of_a_map_does_not_change_the_digest() {
        let map = || HashMap::<_, _>::from_iter((0..50).map(|key| (key, HashSet::<u8>::from_iter(0..key))));
        assert!(Digest::of(&map()) == Digest::of(&map()));
    }

    #[test]
    fn field_that_has_lost_its_value_is_named() {
        #[derive(Debug)]
        #[expect(dead_code, reason = "only `Debug` reads the fields")]
        struct Price {
            cents: u32,
            discount: u32,
        }
        let prices = |discount| [Price { cents: 0, discount: 30 }, Price { cents: 30, discount }];
        assert_eq!(changed_field(&prices(30), &prices(30)), None);
        assert_eq!(changed_field(&prices(30), &prices(0)).as_deref(), Some("discount"));
    }
}
