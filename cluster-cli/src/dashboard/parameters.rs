//! Parses the query string of a dashboard request.

use percent_encoding::percent_decode_str;

/// The decoded parameters of a query string, in order.
///
/// Browsers also submit the form fields that were left blank, so an empty value counts as missing.
#[derive(Debug)]
pub(super) struct QueryParameters(Vec<(String, String)>);

impl QueryParameters {
    pub(super) fn parse(query: &str) -> Self {
        let mut parameters = Vec::new();
        for (name, value) in query.split('&').filter_map(|pair| pair.split_once('=')) {
            let value = percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned();
            parameters.push((name.to_owned(), value));
        }
        Self(parameters)
    }

    pub(super) fn get(&self, name: &str) -> Option<String> {
        self.list(name).pop()
    }

    /// Returns the value of a parameter, or an empty string if it is missing.
    pub(super) fn text(&self, name: &str) -> String {
        self.get(name).unwrap_or_default()
    }

    /// Returns all values of a repeated parameter. Only trailing empty values are dropped, because dropping any other
    /// would shift the values that follow it.
    pub(super) fn list(&self, name: &str) -> Vec<String> {
        let mut values: Vec<String> = self.0.iter().filter(|it| it.0 == name).map(|it| it.1.clone()).collect();
        while values.last().is_some_and(String::is_empty) {
            values.pop();
        }
        values
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded_and_keep_their_position() {
        let parameters = QueryParameters::parse("from=&equals=&equals=a+%2B%26%3D%C3%A9&equals=");
        assert_eq!(parameters.list("equals"), ["", "a +&=é"]);
        assert_eq!(parameters.get("from"), None);
    }
}
