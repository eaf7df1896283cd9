#![expect(dead_code, reason = "the types are only used for their schemas")]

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

/// A state with a `T` in every position that preserves unknown fields, preceded by fields that reject most values.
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

/// Asserts that changing `A` to `B` is rejected for `reason` only, and that the reverse change is also rejected.
#[track_caller]
fn assert_one_way<A: DeserializeOwned, B: DeserializeOwned>(reason: &str) {
    let found = changes::<A, B>();
    assert!(matches!(&found[..], [only] if only.contains(reason)), "{found:?}");
    assert_ne!(changes::<B, A>(), [""; 0]);
}

#[test]
fn optional_field_can_be_added_or_removed_outside_lists() {
    assert_eq!(changes::<Everywhere<Old>, Everywhere<New>>(), [""; 0]);
    assert_eq!(changes::<Everywhere<New>, Everywhere<Old>>(), [""; 0]);
}

#[test]
fn field_inside_a_list_is_a_one_way_change() {
    assert_one_way::<Vec<Old>, Vec<New>>(
        "`state[].note` exists in only one version, and unknown fields cannot be preserved",
    );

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
    assert_one_way::<Before, After>("`state.last` exists in only one version, and the field is missing");
}

#[test]
fn new_field_with_deny_unknown_fields_is_a_one_way_change() {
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
    assert_one_way::<Town, City>("`town` was removed from `state` and `city` was added");
    assert_one_way::<Town, Aliased>("`town` was removed from `state` and `city` was added");
    assert!(changes::<Aliased, City>()[0].contains("alias `town` was removed"));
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
    assert_one_way::<Phase<Old>, More>("variant `Lost` of `state`");
    assert_one_way::<HashMap<u8, u32>, BTreeMap<u8, u64>>("type of `state.*` changed from u32 to u64");
    let next = StateSchema { version: 2, ..of::<Old>() };
    assert!(of::<Old>().one_way_changes(&next)[0].contains("version changed from 1 to 2"));
}

#[test]
fn self_describing_types_are_opaque() {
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
        assert_eq!(schema.root, ValueShape::Opaque);
    }
}

#[test]
fn infinitely_nested_type_has_a_deserializable_schema() {
    #[derive(Deserialize)]
    #[serde(transparent)]
    struct Endless(Vec<Self>);
    let text = serde_json::to_string(&of::<Endless>()).unwrap();
    assert_eq!(serde_json::from_str::<StateSchema>(&text).unwrap(), of::<Endless>());
}

#[test]
fn catch_all_allows_adding_a_unit_variant_but_not_renaming_one() {
    macro_rules! step {
        ($name:ident: $($variants:tt)*) => {
            #[derive(Deserialize)]
            enum $name {
                $($variants)*,
                #[serde(other)]
                Unrecognized,
            }
        };
    }
    step!(Before: Charging, Done);
    step!(Added: Charging, Shipping, Done);
    step!(WithContents: Charging, Shipping(String), Done);
    step!(Renamed: Paying, Done);
    assert_eq!(changes::<Before, Added>(), [""; 0]);
    assert_eq!(changes::<Added, Before>(), [""; 0]);
    assert_one_way::<Before, WithContents>("variant `Shipping` of `state` exists in only one version");
    assert_eq!(changes::<Before, Renamed>().len(), 2);
}

#[test]
fn map_keys_are_compared() {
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
        ["variant `Closed` of `state.<key>` exists in only one version, and the other can only read it if it has no \
          fields and the enum has a `#[serde(other)]` variant"]
    );
    assert_eq!(
        changes::<HashMap<u64, u32>, HashMap<String, u32>>(),
        ["type of `state.<key>` changed from u64 to string"]
    );
}

/// A string type that is validated after deserialization.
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
fn string_formats_are_compared() {
    assert_one_way::<Option<IpAddr>, Option<String>>(r#"from string such as ["127.0.0.1", "::1"] to string"#);
    assert_one_way::<Vec<Ipv4Addr>, Vec<IpAddr>>("type of `state[]` changed");
    assert_one_way::<HashMap<IpAddr, u8>, HashMap<String, u8>>("type of `state.<key>` changed");
    assert_one_way::<Phase<Mail>, Mail>("from enum to string such as [\"ada@example.com\"]");
    assert_one_way::<BTreeMap<u8, Mail>, BTreeMap<u8, String>>("type of `state.*` changed");

    #[derive(Deserialize)]
    struct Name(Box<str>);
    assert_eq!(changes::<Everywhere<String>, Everywhere<Name>>(), [""; 0]);
}

#[test]
fn required_field_is_found_after_validated_field() {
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
    assert_one_way::<Option<Before>, Option<After>>(
        "`state.last` exists in only one version, and the field is missing",
    );
}

#[test]
fn tuple_length_and_first_element_are_compared() {
    assert_one_way::<[u32; 2], [u32; 3]>("length of `state` changed from 2 to 3");
    assert_one_way::<(u8, bool), (u8, bool, u8)>("length of `state` changed from 2 to 3");
    assert_one_way::<[Old; 2], [New; 2]>(
        "`state[].note` exists in only one version, and unknown fields cannot be preserved",
    );
    assert_one_way::<[u8; 2], Vec<u8>>("from array or tuple to list");
    assert_eq!(changes::<[u8; 0], [u8; 0]>(), [""; 0]);
}
