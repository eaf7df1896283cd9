#![expect(dead_code, reason = "only the forms of the types are used")]

use std::{
    collections::{BTreeMap, HashMap},
    net::{IpAddr, Ipv4Addr},
    time::SystemTime,
};

use serde::Deserialize;

use super::*;

#[derive(Deserialize)]
struct Old {
    count: u32,
}

#[derive(Deserialize)]
struct New {
    count: u32,
    #[serde(default)]
    note: String,
}

#[derive(Deserialize)]
enum Phase<T> {
    Open,
    Paid(T),
    Sent { parcel: T },
}

/// A state with a `T` in each place whose unknown fields are kept, behind fields that reject most values.
#[derive(Deserialize)]
struct Everywhere<T> {
    address: Ipv4Addr,
    since: SystemTime,
    plain: T,
    optional: Option<Box<T>>,
    by_address: HashMap<Ipv4Addr, T>,
    phase: Phase<T>,
    children: BTreeMap<String, Self>,
}

fn changes<A: DeserializeOwned, B: DeserializeOwned>() -> Vec<String> {
    of::<A>().one_way_changes(&of::<B>())
}

/// Checks that the change from `A` to `B` is refused for this reason alone, and that its rollback is refused too.
#[track_caller]
fn assert_one_way<A: DeserializeOwned, B: DeserializeOwned>(reason: &str) {
    let found = changes::<A, B>();
    assert!(matches!(&found[..], [only] if only.contains(reason)), "{found:?}");
    assert_ne!(changes::<B, A>(), [""; 0]);
}

#[test]
fn optional_field_may_come_and_go_outside_of_lists() {
    assert_eq!(changes::<Everywhere<Old>, Everywhere<New>>(), [""; 0]);
    assert_eq!(changes::<Everywhere<New>, Everywhere<Old>>(), [""; 0]);
}

#[test]
fn field_inside_a_list_is_a_one_way_change() {
    assert_one_way::<Vec<Old>, Vec<New>>("`state[].note`, and the other one can't keep a field inside a list");

    #[derive(Deserialize)]
    struct Tree<T> {
        value: T,
        below: Vec<Self>,
    }
    assert_one_way::<Tree<Old>, Tree<New>>("`state.below[].value.note`");
}

#[test]
fn field_without_a_default_is_a_one_way_change() {
    #[derive(Deserialize)]
    struct Before {
        address: Ipv4Addr,
        phase: Phase<Old>,
        inner: Everywhere<Old>,
    }
    #[derive(Deserialize)]
    struct After {
        address: Ipv4Addr,
        phase: Phase<Old>,
        inner: Everywhere<Old>,
        last: u8,
    }
    assert_one_way::<Before, After>("`state.last`, and it has no `#[serde(default)]`");
}

#[test]
fn field_that_the_other_version_denies_is_a_one_way_change() {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Strict {
        count: u32,
    }
    assert_one_way::<Strict, New>("`deny_unknown_fields`");
}

#[test]
fn rename_is_a_one_way_change_even_with_an_alias() {
    #[derive(Deserialize)]
    struct Town {
        town: Option<String>,
    }
    #[derive(Deserialize)]
    struct Aliased {
        #[serde(alias = "town")]
        city: Option<String>,
    }
    #[derive(Deserialize)]
    struct City {
        city: Option<String>,
    }
    assert_one_way::<Town, City>("loses `town` and gains `city`");
    assert_one_way::<Town, Aliased>("loses `town` and gains `city`");
    assert!(changes::<Aliased, City>()[0].contains("loses its alias `town`"));
}

#[test]
fn variant_type_and_version_are_one_way_changes() {
    #[derive(Deserialize)]
    enum More {
        Open,
        Paid(Old),
        Sent { parcel: Old },
        Lost,
    }
    assert_one_way::<Phase<Old>, More>("the variant `Lost` of `state`");
    assert_one_way::<HashMap<u8, u32>, BTreeMap<u8, u64>>("`state.*` changes its type from u32 to u64");
    let next = StateSchema { version: 2, ..of::<Old>() };
    assert!(of::<Old>().one_way_changes(&next)[0].contains("version changes from 1 to 2"));
}

#[test]
fn type_that_does_not_say_what_it_expects_is_opaque() {
    #[derive(Deserialize)]
    struct Flat {
        #[serde(flatten)]
        inner: Old,
    }
    #[derive(Deserialize)]
    #[serde(tag = "kind")]
    enum Tagged {
        One(Old),
    }
    for schema in [of::<Flat>(), of::<Tagged>(), of::<Value>()] {
        assert_eq!(schema.root, Shape::Opaque);
    }
}

#[test]
fn endless_type_has_a_schema_that_the_log_can_read() {
    #[derive(Deserialize)]
    #[serde(transparent)]
    struct Endless(Vec<Self>);
    let text = serde_json::to_string(&of::<Endless>()).unwrap();
    assert_eq!(serde_json::from_str::<StateSchema>(&text).unwrap(), of::<Endless>());
}

#[test]
fn keys_of_a_map_are_compared() {
    #[derive(Deserialize, PartialEq, Eq, Hash)]
    enum Before {
        Open,
    }
    #[derive(Deserialize, PartialEq, Eq, Hash)]
    enum After {
        Open,
        Closed,
    }
    assert_eq!(
        changes::<HashMap<Before, u32>, HashMap<After, u32>>(),
        ["only one version can read the variant `Closed` of `state.<key>`"]
    );
    assert_eq!(
        changes::<HashMap<u64, u32>, HashMap<String, u32>>(),
        ["`state.<key>` changes its type from u64 to string"]
    );
}

/// A string that is validated after it was read.
#[derive(Deserialize)]
#[serde(try_from = "String")]
struct Mail;

impl TryFrom<String> for Mail {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.contains('@') { Ok(Self) } else { Err("not an email address") }
    }
}

#[test]
fn format_of_a_string_is_compared() {
    assert_one_way::<Option<IpAddr>, Option<String>>(r#"from string such as ["127.0.0.1", "::1"] to string"#);
    assert_one_way::<Vec<Ipv4Addr>, Vec<IpAddr>>("`state[]` changes its type");
    assert_one_way::<HashMap<IpAddr, u8>, HashMap<String, u8>>("`state.<key>` changes its type");
    assert_one_way::<Phase<Mail>, Mail>("from enum to string such as [\"ada@example.com\"]");
    assert_one_way::<BTreeMap<u8, Mail>, BTreeMap<u8, String>>("`state.*` changes its type");

    #[derive(Deserialize)]
    struct Name(Box<str>);
    assert_eq!(changes::<Everywhere<String>, Everywhere<Name>>(), [""; 0]);
}

#[test]
fn field_without_a_default_is_found_behind_a_validated_one() {
    #[derive(Deserialize)]
    struct Before {
        mail: Mail,
        corners: [Old; 4],
    }
    #[derive(Deserialize)]
    struct After {
        mail: Mail,
        corners: [Old; 4],
        last: u8,
    }
    assert_one_way::<Option<Before>, Option<After>>("`state.last`, and it has no `#[serde(default)]`");
}

#[test]
fn length_and_first_element_of_an_array_or_a_tuple_are_compared() {
    assert_one_way::<[u32; 2], [u32; 3]>("`state` changes its length from 2 to 3");
    assert_one_way::<(u8, bool), (u8, bool, u8)>("`state` changes its length from 2 to 3");
    assert_one_way::<[Old; 2], [New; 2]>("`state[].note`, and the other one can't keep a field inside a list");
    assert_one_way::<[u8; 2], Vec<u8>>("from array or tuple to list");
    assert_eq!(changes::<[u8; 0], [u8; 0]>(), [""; 0]);
}
