//! Looks up the claims of a token by their paths. This module performs no I/O.

use serde_json::{Map, Value};

/// Returns the claim at a path such as `app_metadata.tenant`.
///
/// Names can contain dots too, as in `https://example.com/org`, so a dot only separates names that exist. A path that
/// leads to two claims finds neither.
pub(super) fn find<'a>(claims: &'a Map<String, Value>, path: &str) -> Option<&'a Value> {
    let nested =
        path.match_indices('.').filter_map(|(at, _)| find(claims.get(&path[..at])?.as_object()?, &path[at + 1..]));
    let mut found = claims.get(path).into_iter().chain(nested);
    found.next().filter(|_| found.next().is_none())
}

/// Returns the strings in a claim that is either a string or an array.
pub(super) fn strings(claim: &Value) -> impl Iterator<Item = &str> {
    elements(claim).iter().filter_map(Value::as_str)
}

/// Returns the elements of an array, or else the claim itself.
pub(super) fn elements(claim: &Value) -> &[Value] {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn path_descends_into_objects_whose_names_may_contain_dots() {
        let claims = json!({"o": {"id": 1, "a.b": 2}, "https://example.com/org": {"id": 3}, "list": [4], "text": "5"});
        let at = |path| find(claims.as_object().unwrap(), path).and_then(Value::as_u64);
        assert_eq!(["o.id", "o.a.b", "https://example.com/org.id"].map(at), [Some(1), Some(2), Some(3)]);
        assert_eq!(["id", "o.", ".o.id", "o.id.x", "list.0", "text.x", ""].map(at), [None; 7]);
        assert_eq!(find(json!({"o": {"id": 1}, "o.id": 2}).as_object().unwrap(), "o.id"), None);
    }
}
