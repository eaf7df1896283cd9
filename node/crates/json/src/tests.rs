use std::sync::LazyLock;

use proptest::prelude::*;
use prost_reflect::DescriptorPool;

use crate::{
    api::JsonApi,
    comments::Comments,
    http_body::HttpBody,
    mapping::Mapping,
    method::JsonMethod,
    openapi::openapi,
    reader::{ReadOptions, UnknownNames},
    template::PathTemplate,
    writer::WriteOptions,
};

const PROTOS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../tests/proto");

fn descriptors(dir: &std::path::Path, file: &str) -> Vec<u8> {
    let mut compiler = protox::Compiler::new([dir, PROTOS.as_ref()]).unwrap();
    compiler.include_imports(true).open_file(file).unwrap().encode_file_descriptor_set()
}

fn compile(dir: &std::path::Path, file: &str, service: &str) -> JsonApi {
    let set = descriptors(dir, file);
    JsonApi::new(&[(service.to_owned(), &*set)].into(), |set| Ok(DescriptorPool::decode(set).unwrap()))
}

fn book() -> Mapping {
    let pool = DescriptorPool::decode(&*descriptors(PROTOS.as_ref(), "library/v1/library.proto")).unwrap();
    Mapping::new(&pool.get_message_by_name("library.v1.Book").unwrap())
}

static API: LazyLock<JsonApi> =
    LazyLock::new(|| compile(PROTOS.as_ref(), "library/v1/library.proto", "library.v1.Library"));

fn get() -> &'static JsonMethod {
    API.method("/library.v1.Library/Get").unwrap()
}

fn read(json: &str) -> Result<Vec<u8>, String> {
    let mut out = Vec::new();
    API.read(get(), UnknownNames::default().into(), json.as_bytes(), &mut out).map(|()| out)
}

fn write(bytes: &[u8]) -> Result<String, String> {
    let mut out = Vec::new();
    API.write(get(), None, bytes, &mut out).map(|()| String::from_utf8(out).unwrap())
}

/// Parses a table of `LEFT => RIGHT` lines. A line without an arrow is used for both sides.
fn rows(table: &str) -> impl Iterator<Item = (&str, &str)> {
    table.trim().lines().map(str::trim).map(|line| line.split_once(" => ").unwrap_or((line, line)))
}

#[test]
fn round_trip_produces_canonical_json() {
    let table = r#"
        {"int32":-2147483648,"int64":"-9223372036854775808","uint32":4294967295,"uint64":"18446744073709551615"}
        {"sint32":-1,"sint64":"9223372036854775807","fixed32":4294967295,"sfixed32":-2,"sfixed64":"-3"}
        {"int64":9007199254740993,"uint64":9007199254740993.0} => {"int64":"9007199254740993","uint64":"9007199254740993"}
        {"int32":"1.0","int64":"-1.5e3","uint32":"-0","uint64":100e-2} => {"int32":1,"int64":"-1500","uint64":"1"}
        {"single":3.4028235e38,"double":"-0"} => {"single":3.4028235e+38,"double":-0.0}
        {"single":0.1,"ratings":["NaN","Infinity",0.30000000000000004],"weight":"-Infinity","sold":"0"}
        {"name":"","int32":0,"color":0,"edition":0,"tags":[],"sequel":null} => {"edition":0}
        {"in_print":true,"renamed":"x","unknown":[{}],"empty":{"x":1}} => {"inPrint":true,"other name":"x","empty":{}}
        {"cover":"-_8"} => {"cover":"+/8="}
        {"color":1.0,"colors":["CRIMSON",9,-1],"nothing":0} => {"color":"RED","colors":["RED",9,"INFRARED"],"nothing":null}
        {"byName":{"b":0,"a":1}} => {"byName":{"a":"RED","b":"COLOR_UNSPECIFIED"}}
        {"byNumber":{"-2":{},"3":{},"10":{}},"byTruth":{"false":""}}
        {"isbn":"","original":null} => {"isbn":""}
        {"struct":{"a":[null,true,1.5,"x",{}]},"value":null,"values":[null]}
        {"values":null} => {}
        {"any":{}}
        {"any":{"@type":"x/google.protobuf.Empty","value":{}}} => {"any":{"@type":"x/google.protobuf.Empty"}}
        {"any":{"name":"n","@type":"library.v1.Book"}} => {"any":{"@type":"library.v1.Book","name":"n"}}
        {"any":{"@type":"/google.protobuf.Any","value":{"@type":"/google.protobuf.Duration","value":"-0.500s"}}}
        {"time":"1970-01-01T01:00:00.0001+01:00","duration":"100s"} => {"duration":"100s","time":"1970-01-01T00:00:00.000100Z"}
        {"mask":"inPrint,sequel.byName","time":"0001-01-01T00:00:00Z"}
        {"legacy":{"count":7,"part":{"label":"x"},"unpacked":[-1],"[library.v1.note]":"y"}}"#;
    for (json, canonical) in rows(table) {
        assert_eq!(read(json).and_then(|bytes| write(&bytes)).as_deref(), Ok(canonical), "{json}");
    }
}

#[test]
fn errors_include_field_path() {
    let table = r#"
        {"name":"a","name":"b"} => field `name`: specified more than once
        {"inPrint":true,"in_print":true} => field `in_print`: specified more than once
        {"byName":{"a":1,"a":1}} => field `byName["a"]`: duplicate map key
        {"isbn":"","original":{}} => field `original`: another field in the same oneof is already set
        {"parts":[{},{"uint32":-1}]} => field `parts[1].uint32`: invalid value `-1`, expected an integer between 0 and 4294967295 at line 1
        {"int64":9.223372036854775808e18} => field `int64`
        {"int32":1.5} => field `int32`
        {"int32":" 1"} => field `int32`
        {"double":"1e400"} => field `double`
        {"double":"inf"} => field `double`
        {"single":1e39} => field `single`
        {"inPrint":"true"} => field `inPrint`
        {"color":true} => field `color`
        {"color":"red"} => field `color`: unknown enum value `red`, expected one of COLOR_UNSPECIFIED, RED, CRIMSON, INFRARED
        {"byName":{"c":"NEW"}} => field `byName["c"]`: unknown enum value `NEW`
        {"name":1} => field `name`: invalid type: integer `1`, expected a string
        {"tags":[null]} => field `tags[0]`
        {"cover":"!"} => field `cover`: invalid value `!`, expected base64
        {"time":"2016-12-31T23:59:60Z"} => field `time`
        {"time":"2016-12-31T23:59:59"} => field `time`
        {"time":"2016-12-31 23:59:59Z"} => field `time`
        {"time":"2016-02-30T23:59:59Z"} => field `time`
        {"time":"2016-12-31T23:59:59.0000000001Z"} => field `time`
        {"duration":"0.0000000001s"} => field `duration`
        {"mask":"in_print"} => field `mask`
        {"any":{"@type":"x/Other"}} => field `any`: unknown message type `x/Other`
        {"any":{"name":"n"}} => field `any`: missing field `@type`
        [] => invalid type: sequence, expected an object
        {} {} => trailing characters"#;
    for (json, expected) in rows(table) {
        assert!(read(json).is_err_and(|error| error.starts_with(expected)), "{json}: {:?}", read(json));
    }
}

#[test]
fn unknown_names_can_be_rejected() {
    let book = book();
    let table = r#"
        {"sequel":{"nmae":1}} => field `sequel.nmae`: unknown field at line 1 column 17
        {"@type":"x"} => field `@type`: unknown field
        {"colors":["RED","NEW"]} => field `colors[1]`: unknown enum value `NEW`
        {"any":{"@type":"library.v1.Book","nmae":{}}} => field `any.nmae`: unknown field at line 1 column 4"#;
    for (json, expected) in rows(table) {
        let error = book.read(json.as_bytes(), UnknownNames::Reject).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{json}: {error}");
        assert!(book.read(json.as_bytes(), UnknownNames::Ignore).is_ok(), "{json}");
    }
}

#[test]
fn emit_defaults_writes_default_values() {
    let field = Mapping::new(&DescriptorPool::global().get_message_by_name("google.protobuf.Field").unwrap());
    let bytes = field.read(br#"{"number":0,"name":"n"}"#, UnknownNames::Reject).unwrap();
    let text = field.write(&bytes, WriteOptions { emit_defaults: true, ..WriteOptions::default() }).unwrap();
    let expected = r#"{"kind":"TYPE_UNKNOWN","cardinality":"CARDINALITY_UNKNOWN","number":0,"name":"n","typeUrl":"",
        "oneofIndex":0,"packed":false,"options":[],"jsonName":"","defaultValue":""}"#;
    assert_eq!(text.json, expected.replace([' ', '\n'], ""));
}

#[test]
fn omit_invalid_skips_only_unrepresentable_values() {
    let book = book();
    let mut part = read(r#"{"name":"n","values":[1]}"#).unwrap();
    prost::encoding::message::encode(35, &prost_types::Value { kind: None }, &mut part);
    prost::encoding::message::encode(37, &prost_types::Timestamp { seconds: 0, nanos: -1 }, &mut part);
    let mut bytes = read(r#"{"parts":[{}]}"#).unwrap();
    prost::encoding::bytes::encode(25, &part, &mut bytes);
    assert!(book.write(&bytes, WriteOptions::default()).is_err());

    let options = WriteOptions { omit_invalid: true, ..WriteOptions::default() };
    let text = book.write(&bytes, options).unwrap();
    assert_eq!(text.json, r#"{"parts":[{},{"name":"n","values":[1.0]}]}"#);
    let paths: Vec<_> = text.omitted.iter().map(|note| note.split_once(": ").unwrap().0).collect();
    assert_eq!(paths, ["parts[1].values[1]", "parts[1].time"]);

    prost::encoding::bytes::encode(2, &vec![0xff], &mut bytes);
    assert_eq!(book.write(&bytes, options).unwrap_err(), "failed to decode `library.v1.Book`: invalid protobuf data");
}

#[test]
fn nesting_is_limited_to_100_levels() {
    let nested = |depth| format!("{}{{}}{}", r#"{"parts":["#.repeat(depth), "]}".repeat(depth));
    assert_eq!(write(&read(&nested(100)).unwrap()).unwrap(), nested(100));
    assert!(read(&nested(101)).unwrap_err().contains("limit of 100 levels"));
}

#[test]
fn concatenated_messages_are_merged() {
    let parts = [
        r#"{"name":"a","sequel":{"name":"s"},"tags":["1"],"original":{"int32":1},"byName":{"k":1}}"#,
        r#"{"isbn":"i"}"#,
        r#"{"name":"b","sequel":{"int32":2},"tags":["2"],"original":{},"byName":{"k":9}}"#,
    ];
    let merged = r#"{"name":"b","sequel":{"name":"s","int32":2},"tags":["1","2"],"original":{},"byName":{"k":9}}"#;
    assert_eq!(write(&parts.map(|json| read(json).unwrap()).concat()).unwrap(), merged);
}

#[test]
fn mask_path_that_does_not_round_trip_is_rejected() {
    for path in ["a_", "foo_3_bar", "fooBar"] {
        let mut bytes = Vec::new();
        prost::encoding::message::encode(32, &prost_types::FieldMask { paths: vec![path.to_owned()] }, &mut bytes);
        assert!(write(&bytes).unwrap_err().contains("cannot be represented in JSON"), "{path}");
    }
}

#[test]
fn oversized_message_aborts_early() {
    let options = ReadOptions { unknown: UnknownNames::default(), max: 100 };
    for field in ["values", "ratings"] {
        let mut out = Vec::new();
        let json = format!(r#"{{"{field}":[{}0]}}"#, "0,".repeat(1000));
        assert!(API.read(get(), options, json.as_bytes(), &mut out).is_err());
        assert!((101..120).contains(&out.len()), "{field}: {}", out.len());
    }
}

/// Checks a table of `VERB URL BODY => METHOD TEXT` lines, where `TEXT` is a prefix of the resulting JSON or error.
fn check_rules(unknown: UnknownNames, table: &str) {
    for (request, expected) in rows(table) {
        let parts: Vec<&str> = request.split(' ').chain([""]).collect();
        let url = parts[1].parse::<http::Uri>().unwrap();
        let body = HttpBody { content_type: String::new(), data: parts[2].as_bytes() };
        let mut bytes = Vec::new();
        let rule = API.rule(parts[0], url.path()).unwrap();
        let read = API.read_with_rule(rule, unknown.into(), &url, &body, &mut bytes);
        let (Ok(text) | Err(text)) = read.and_then(|()| write(&bytes));
        let found = format!("{} {text}", rule.method.path.rsplit('/').next().unwrap());
        assert!(found.starts_with(expected), "{request}: {found}");
    }
}

#[test]
fn rule_builds_request_from_path_query_and_body() {
    let table = r#"
        GET /v1/shelves/a%20b/books/c%2Fd => Get {"name":"shelves/a b/books/c%2Fd"}
        GET /v1/books/7?int64=7&tags=a&tags=b+c&sequel.in_print=True&x=1 => Get {"sequel":{"inPrint":true},"tags":["a","b c"],"int64":"7"}
        GET /v1/files/a/b?color=RED&sold=3&duration=2s => Get {"name":"a/b","color":"RED","duration":"2s","sold":"3"}
        GET /v1/books/tags?by_name[a.b]=RED&byName.c=-1&byTruth%5Btrue%5D=AA => Tags {"byName":{"a.b":"RED","c":"INFRARED"},"byTruth":{"true":"AA=="}}
        GET /v1/books/tags?mask=in_print,sequel.byName => Tags {"mask":"inPrint,sequel.byName"}
        GET /v1/books/tags?original.name=a&original.int32=1&_=5 => Tags {"original":{"name":"a","int32":1}}
        HEAD /v1/books/tags {} => Tags {}
        GET /v1/books/a%2Fb:watch => Watch {"name":"a/b"}
        POST /v1/books/a:publish?$alt=json {"name":"b","int32":2} => Publish {"name":"a","int32":2}"#;
    check_rules(UnknownNames::default(), table);
    assert_eq!(API.rule("PUT", "/v1/shelves/1/books/2").unwrap_err(), ["GET", "PATCH"]);
    assert_eq!(API.rule("GET", "/v1/books/1:publish").unwrap_err(), ["POST"]);
    assert!(API.rule("GET", "/v1/shelves//books/2").unwrap_err().is_empty());
}

#[test]
fn field_parameters_are_never_ignored() {
    let table = r#"
        GET /v1/books/x => Get parameter `int64`: invalid value `x`, expected an integer
        GET /v1/books/7?int64=8 => Get parameter `int64`: value conflicts with the one in the URL path
        GET /v1/books/7?color=REDD => Get parameter `color`: unknown enum value `REDD`
        GET /v1/books/7?colors=RED&colors=X => Get parameter `colors`: unknown enum value `X`
        GET /v1/books/7?byName[a]=X => Get parameter `byName[a]`: unknown enum value `X`
        GET /v1/books/7?in_print=true&inPrint=false => Get parameter `inPrint`: specified more than once
        GET /v1/books/7?sold=1&sold.value=2 => Get parameter `sold.value`: specified more than once
        GET /v1/books/7?sold.value=1&sold=2 => Get parameter `sold`: specified more than once
        GET /v1/books/7?byName[a]=RED&by_name.a=0 => Get parameter `by_name.a`: specified more than once
        GET /v1/books/7?isbn=1&original.name=a => Get parameter `original.name`: conflicts with `isbn`, which belongs to the same oneof
        GET /v1/books/7?sequel.nmae=a => Get parameter `sequel.nmae`: field `nmae` not found in `library.v1.Book`
        GET /v1/books/7?In-Print=true => Get parameter `In-Print`: field `In-Print` not found in `library.v1.Book`; did you mean `inPrint`?
        GET /v1/books/7?byName=a => Get parameter `byName`: missing map key; use `byName[KEY]=VALUE`
        GET /v1/books/7?byNumber[x]=a => Get parameter `byNumber[x]`: invalid value `x`, expected an integer
        GET /v1/books/7?tags[]=a => Get parameter `tags[]`: repeated fields cannot be indexed in a URL
        GET /v1/books/7?parts.name=a => Get parameter `parts.name`: fields of this type cannot be set in a URL
        GET /v1/books/7?name.first=a => Get parameter `name.first`: unexpected `.first` after field `name`
        GET /v1/books/7?sequel=a => Get parameter `sequel`: message type `library.v1.Book` cannot be parsed from a string
        GET /v1/books/7?int32!=3 => Get parameter `int32!`: field `int32!` not found in `library.v1.Book`; did you mean `int32`?
        GET /v1/books/7?color=99 => Get parameter `color`: unknown enum value `99`
        GET /v1/books/7?mask=name,,tags => Get parameter `mask`: field mask contains an empty path
        GET /v1/books/7?struct.a=1 => Get parameter `struct.a`: fields of this type cannot be set in a URL
        GET /v1/books/7?name=%FF => Get parameter `name`: invalid UTF-8
        GET /v1/books/7 {"name":"a"} => Get this endpoint does not accept a request body
        POST /v1/books/a:publish?uint32=1 {} => Publish parameter `uint32`: this field must be set in the request body
        PUT /v1/sequels/a?sequel.int32=1 {} => Update parameter `sequel.int32`: this field must be set in the request body"#;
    check_rules(UnknownNames::Ignore, table);
    let strict = r#"
        GET /v1/books/7?x=1 => Get parameter `x`: field `x` not found in `library.v1.Book`
        GET /v1/books/7?$alt=json => Get {"int64":"7"}"#;
    check_rules(UnknownNames::Reject, strict);
}

#[test]
fn url_mask_normalizes_field_names_but_not_keys() {
    let url = "/v1/books/tags?mask=sequel.inPrint,other+name,byName.myKey,struct.fooBar,noSuch,*".parse().unwrap();
    let mut bytes = Vec::new();
    let rule = API.rule("GET", "/v1/books/tags").unwrap();
    API.read_with_rule(rule, UnknownNames::default().into(), &url, &HttpBody::default(), &mut bytes).unwrap();
    let mask = crate::writer::occurrences(&bytes, 32).unwrap()[0];
    let paths = <prost_types::FieldMask as prost::Message>::decode(mask).unwrap().paths;
    assert_eq!(paths, ["sequel.in_print", "renamed", "by_name.myKey", "struct.fooBar", "no_such", "*"]);
}

#[test]
fn patch_without_mask_derives_it_from_body() {
    let patch = "PATCH /v1/shelves/1/books/2";
    let sequel = r#"Update {"sequel":{"name":"shelves/1/books/2""#;
    let table = format!(
        r#"
        {patch}?mask=in_print {{"int32":3}} => {sequel},"int32":3}},"mask":"inPrint"}}
        {patch}?mask= {{"int32":3}} => {sequel},"int32":3}},"mask":"int32"}}
        {patch} {{"tags":[],"in_print":false,"x":1,"time":null}} => {sequel}}},"mask":"inPrint,tags,time"}}
        {patch} {{"sequel":{{"sequel":{{}},"byName":{{}}}}}} => {sequel},"sequel":{{"sequel":{{}}}}}},"mask":"sequel.byName,sequel.sequel"}}
        {patch} {{"sequel":{{"nmae":"a"}}}} => Update request body does not contain any `library.v1.Book` fields; include the fields to update, or set the `mask`
        {patch} => Update request body does not contain any
        PUT /v1/sequels/a {{"int32":3}} => Update {{"sequel":{{"name":"a","int32":3}}}}"#
    );
    check_rules(UnknownNames::default(), &table);
}

#[test]
fn openapi_includes_comments_and_only_unary_operations() {
    let mut compiler = protox::Compiler::new([PROTOS]).unwrap();
    let mut comments = Comments::default();
    comments.add(
        &compiler.include_source_info(true).open_file("library/v1/library.proto").unwrap().encode_file_descriptor_set(),
    );
    let document = openapi(&API, |_| true, &comments, "library", "1");
    let book = &document["components"]["schemas"]["library.v1.Book"];
    assert_eq!(book["description"], "A message with one field of every type.");
    assert_eq!(document["tags"][0]["description"], "Every method echoes its request.");
    assert_eq!(book["properties"]["uint32"]["maximum"], u32::MAX);
    let paths = document["paths"].as_object().unwrap();
    assert!(paths.contains_key("/v1/sequels/{sequel_name}"));
    assert!(!paths.keys().any(|path| path.to_lowercase().contains("watch")));
    assert_eq!(paths["/v1/shelves/{shelvesId}/books/{booksId}"]["get"]["operationId"], "library.v1.Library.Get");
    assert!(paths["/library.v1.Library/Get"].get("get").is_none());
}

#[test]
fn openapi_lists_idempotency_key_for_mutating_entity_methods() {
    let options = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../proto/proto");
    let mut compiler = protox::Compiler::new([PROTOS, options]).unwrap();
    let set = compiler.include_imports(true).open_file("keyed/v1/keyed.proto").unwrap().encode_file_descriptor_set();
    let services = [("keyed.v1.Counter".to_owned(), &*set), ("keyed.v1.Visits".to_owned(), &*set)];
    let api = JsonApi::new(&services.into(), |set| Ok(DescriptorPool::decode(set).unwrap()));
    let document = openapi(&api, |_| true, &Comments::default(), "keyed", "1");
    let paths = &document["paths"];
    assert_eq!(paths["/keyed.v1.Counter/Add"]["post"]["parameters"][0]["name"], "Idempotency-Key");
    for path in ["/keyed.v1.Counter/Get", "/keyed.v1.Visits/Visit"] {
        assert!(!paths[path]["post"].as_object().unwrap().contains_key("parameters"), "{path}");
    }
}

#[test]
fn invalid_rules_are_reported_and_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let rules = ["/a/{x}", "/a/*", "/b/{y}", "c"].into_iter().zip(0..);
    let methods: String = rules
        .map(|(path, n)| format!("rpc M{n}(R) returns (R) {{ option (google.api.http).get = '{path}'; }}"))
        .collect();
    let file = format!(
        "syntax = 'proto3'; import 'google/api/annotations.proto'; message R {{ string x = 1; }} service S {{ \
         {methods} }}"
    );
    std::fs::write(dir.path().join("s.proto"), file).unwrap();
    let api = compile(dir.path(), "s.proto", "S");
    let problems: Vec<_> = api.problems.iter().map(|problem| problem.split_once(": ").unwrap().1).collect();
    assert_eq!(
        problems,
        [
            "the URL is already bound to `/S/M0`",
            "path variable `y` does not refer to a singular request field",
            "invalid path template `c`"
        ]
    );
    assert_eq!(api.rule("GET", "/a/1").unwrap().method.path, "/S/M0");
}

proptest! {
    #[test]
    fn corrupt_input_fails_or_produces_valid_json(changes: [(prop::sample::Index, u8); 2]) {
        let json = r#"{"parts":[{"sint32":-5}],"byNumber":{"1":{}},"value":[{"a":1}],"legacy":{"part":{}},"duration":"1.5s"}"#;
        let mut bytes = read(json).unwrap();
        for (at, byte) in changes {
*at.get_mut(&mut bytes) = byte;
}
        if let Ok(json) = write(&bytes) {
            prop_assert!(read(&json).is_ok(), "{json}");
        }
    }

    #[test]
    fn match_captures_every_variable(template in r"(/(a|\*|\*\*|\{x\}|\{y=a/\*\*\})){1,4}(:v)?", path in "(/[ab]?){1,5}(:v)?") {
        if let Some(template) = PathTemplate::parse(&template) && let Some(values) = template.matches(&path) {
            prop_assert_eq!(values.len(), template.variables.len());
        }
    }
}
