//! A serde adapter that writes the `Timestamp` and `Duration` fields of generated messages as text.
//!
//! The formats are those of the protobuf JSON mapping, such as `2026-01-31T09:30:00Z` and `1.5s`.

use std::{
    collections::{BTreeMap, HashMap},
    hash::Hash,
};

use prost_types::{Duration, Timestamp};
use serde::{Deserialize as _, Deserializer, Serialize, Serializer, de::DeserializeOwned};

/// A time value, or a container of them.
pub trait TimeField: Sized {
    /// The field's type with a `String` in place of each time value.
    type Text: Serialize + DeserializeOwned;

    /// Formats the field's values.
    fn to_text(&self) -> Self::Text;

    /// Parses the field's values.
    ///
    /// # Errors
    /// Returns a message if a value is malformed.
    fn from_text(text: Self::Text) -> Result<Self, String>;
}

impl TimeField for Timestamp {
    type Text = String;

    fn to_text(&self) -> String {
        self.to_string()
    }

    fn from_text(text: String) -> Result<Self, String> {
        text.parse().map_err(|_| format!("invalid timestamp {text:?}: expected a value such as 2026-01-31T09:30:00Z"))
    }
}

impl TimeField for Duration {
    type Text = String;

    fn to_text(&self) -> String {
        // A client can send any two numbers, but prost only formats them correctly if they are normalized and negatable.
        let Self { seconds, nanos } = self.normalized();
        Self { seconds: seconds.max(-i64::MAX), nanos }.to_string()
    }

    fn from_text(text: String) -> Result<Self, String> {
        text.parse().map_err(|_| format!("invalid duration {text:?}: expected a value such as 1.5s"))
    }
}

impl<T: TimeField> TimeField for Box<T> {
    type Text = T::Text;

    fn to_text(&self) -> Self::Text {
        T::to_text(self)
    }

    fn from_text(text: Self::Text) -> Result<Self, String> {
        T::from_text(text).map(Box::new)
    }
}

impl<T: TimeField> TimeField for Option<T> {
    type Text = Option<T::Text>;

    fn to_text(&self) -> Self::Text {
        self.as_ref().map(T::to_text)
    }

    fn from_text(text: Self::Text) -> Result<Self, String> {
        text.map(T::from_text).transpose()
    }
}

impl<T: TimeField> TimeField for Vec<T> {
    type Text = Vec<T::Text>;

    fn to_text(&self) -> Self::Text {
        self.iter().map(T::to_text).collect()
    }

    fn from_text(text: Self::Text) -> Result<Self, String> {
        text.into_iter().map(T::from_text).collect()
    }
}

macro_rules! time_map {
    ($map:ident) => {
        impl<K: Clone + Ord + Hash + Serialize + DeserializeOwned, T: TimeField> TimeField for $map<K, T> {
            type Text = BTreeMap<K, T::Text>;

            fn to_text(&self) -> Self::Text {
                self.iter().map(|(key, value)| (key.clone(), value.to_text())).collect()
            }

            fn from_text(text: Self::Text) -> Result<Self, String> {
                text.into_iter().map(|(key, value)| Ok((key, T::from_text(value)?))).collect()
            }
        }
    };
}

time_map!(BTreeMap);
time_map!(HashMap);

/// Serializes a field.
///
/// # Errors
/// Returns the serializer's error.
pub fn serialize<S: Serializer>(field: &impl TimeField, serializer: S) -> Result<S::Ok, S::Error> {
    field.to_text().serialize(serializer)
}

/// Deserializes a field.
///
/// # Errors
/// Returns an error if a value is not a string in the expected format.
pub fn deserialize<'de, T: TimeField, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::from_text(T::Text::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_keeps_its_sign_even_if_it_is_not_normalized() {
        for (seconds, nanos, text) in [(1, -1, "0.999999999s"), (-1, 500_000_000, "-0.500s"), (0, 2_000_000_000, "2s")]
        {
            let duration = Duration { seconds, nanos };
            assert_eq!(duration.to_text(), text);
            assert_eq!(Duration::from_text(text.to_owned()), Ok(duration.normalized()));
        }
    }
}
