use serde::Deserialize;

use super::*;
use crate::state::schema;

const FORMATS: [StateFormat; 2] = [StateFormat::Json, StateFormat::MessagePack];

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Old {
    count: u32,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct New {
    count: u32,
    #[serde(default)]
    added: u64,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Phase<T> {
    Paid(T),
    Sent(T),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Order<T> {
    plain: T,
    optional: Option<T>,
    by_id: BTreeMap<u8, T>,
    phase: Phase<T>,
}

fn new(count: u32, added: u64) -> New {
    New { count, added }
}

fn order() -> Order<New> {
    let by_id = BTreeMap::from([(1, new(3, 30)), (2, new(4, 40))]);
    Order { plain: new(1, u64::MAX), optional: Some(new(2, 20)), by_id, phase: Phase::Paid(new(5, 50)) }
}

/// Decodes [`order`] as the old version, applies `changes`, re-encodes it, and returns what the new version reads back.
fn after_rollback(from: StateFormat, to: StateFormat, changes: &[fn(&mut Order<Old>)]) -> Order<New> {
    let schema = schema::of::<Order<Old>>();
    let encoded = from.encode(&order()).unwrap();
    let decoded =
        if from == StateFormat::Json { decode_lossless(&schema, &encoded) } else { decode(&schema, from, &encoded) };
    let Decoded { mut state, mut unknown } = decoded.unwrap();
    for change in changes {
        change(&mut state);
        UnknownFields::follow(&mut unknown, &state);
    }
    to.decode(&unknown.unwrap().merge(to, &to.encode(&state).unwrap()).unwrap()).unwrap()
}

#[test]
fn unknown_fields_survive_changes() {
    let change = |order: &mut Order<Old>| {
        order.plain.count = 9;
        order.by_id.insert(0, Old { count: 7 });
        order.by_id.get_mut(&2).unwrap().count = 8;
    };
    let by_id = BTreeMap::from([(0, new(7, 0)), (1, new(3, 30)), (2, new(8, 40))]);
    let expected = Order { plain: new(9, u64::MAX), by_id, ..order() };
    for from in FORMATS {
        for to in FORMATS {
            assert_eq!(after_rollback(from, to, &[change]), expected, "{from:?} to {to:?}");
        }
    }
}

#[test]
fn recreated_struct_does_not_inherit_unknown_fields() {
    let remove = |order: &mut Order<Old>| {
        order.optional = None;
        order.by_id.remove(&1);
        order.phase = Phase::Sent(Old { count: 5 });
    };
    let create = |order: &mut Order<Old>| {
        order.optional = Some(Old { count: 2 });
        order.by_id.insert(1, Old { count: 3 });
        order.phase = Phase::Paid(Old { count: 5 });
    };
    let by_id = BTreeMap::from([(1, new(3, 0)), (2, new(4, 40))]);
    let expected = Order { optional: Some(new(2, 0)), by_id, phase: Phase::Paid(new(5, 0)), ..order() };
    for format in FORMATS {
        assert_eq!(after_rollback(format, format, &[remove, create]), expected, "{format:?}");
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct Profile {
    #[serde(alias = "home")]
    address: Old,
    #[serde(skip_serializing_if = "is_default")]
    limits: Old,
    #[serde(skip_deserializing)]
    visits: u8,
    history: Vec<Old>,
    plan: Option<Plan<Old>>,
}

fn is_default(value: &Old) -> bool {
    *value == Old::default()
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Plan<T> {
    Paid(T),
}

/// Decodes a stored profile and returns the JSON that would be written back.
fn rewritten(text: &str) -> Result<String, StateError> {
    let Decoded { state, unknown } = decode_lossless::<Profile>(&schema::of::<Profile>(), text.as_bytes())?;
    let encoded = json::encode(&state)?;
    let merged = unknown.map_or(Ok(encoded.clone()), |unknown| unknown.merge(StateFormat::Json, &encoded))?;
    Ok(String::from_utf8(merged).unwrap())
}

#[test]
fn only_unknown_fields_are_preserved_verbatim() {
    let text = r#"{"home": {"count": 1, "a\"b": 1.10}, "visits": 3, "huge": 340282366920938463463374607431768211455}"#;
    assert_eq!(
        rewritten(text).unwrap(),
        r#"{"address":{"count":1,"a\"b":1.10},"visits":0,"history":[],"plan":null,"huge":340282366920938463463374607431768211455}"#
    );
}

#[test]
fn stored_field_that_cannot_be_preserved_is_rejected() {
    for (text, field) in [
        (r#"{"history": [{"count": 1, "added": 2}]}"#, "`history.0.added`"),
        (r#"{"plan": {"kind": "Paid", "count": 1, "added": 2}}"#, "`plan.added`"),
        (r#"{"limits": {"count": 0, "added": 2}}"#, "`limits.added`"),
    ] {
        let error = rewritten(text).unwrap_err().to_string();
        assert!(error.contains(field), "{error}");
    }
}

#[test]
fn state_without_unknown_fields_stores_none() {
    for format in FORMATS {
        let decoded = decode::<Order<New>>(&schema::of::<Order<New>>(), format, &format.encode(&order()).unwrap());
        assert!(decoded.unwrap().unknown.is_none());
    }
}

#[test]
fn sample_check_detects_new_field_in_opaque_value() {
    #[derive(Serialize, Deserialize)]
    struct Flat<T> {
        #[serde(flatten)]
        inner: T,
    }
    fn check<T: Serialize + DeserializeOwned>(format: StateFormat, sample: &impl Serialize) -> Result<(), StateError> {
        let sample = format.encode(sample).unwrap();
        check_sample(&schema::of::<T>(), format, &sample, &format.decode::<T>(&sample).unwrap())
    }
    for format in FORMATS {
        let plans = [Plan::Paid(Old::default())].map(Some).into_iter().collect::<Vec<_>>();
        check::<Vec<Option<Plan<Old>>>>(format, &plans).unwrap();
        assert!(
            check::<Vec<Option<Plan<New>>>>(format, &plans)
                .unwrap_err()
                .to_string()
                .contains("field `state[].added` would be lost")
        );
        assert!(
            check::<Flat<New>>(format, &Old::default())
                .unwrap_err()
                .to_string()
                .contains("field `state.added` would be lost")
        );
        check::<New>(format, &Old::default()).unwrap();
    }
}
