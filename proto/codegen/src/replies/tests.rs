use std::fs;

use crate::{Builder, Error, configure};

const PAYMENT: &str = "syntax = 'proto3'; package pay.v1; import 'outpost/v1/options.proto';
    import 'google/protobuf/wrappers.proto'; import 'google/protobuf/timestamp.proto';
    message Ask { string id = 1; message Receipt {} }
    service Payment {
      rpc Charge(Ask) returns (Ask.Receipt);
      rpc Time(google.protobuf.Int64Value) returns (google.protobuf.Timestamp);
      rpc Watch(Ask) returns (stream Ask);
    }";

const ENTITIES: &str = "option (outpost.v1.entities) = true; option (outpost.v1.key) = 'number';";

/// Compiles a service whose `methods` start on line 6, and returns the generated code without whitespace.
fn compile(builder: Builder, service_options: &str, methods: &str) -> Result<String, Error> {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("order.proto");
    let order = format!(
        "syntax = 'proto3'; package shop; import 'outpost/v1/options.proto';\n\
         import 'google/protobuf/empty.proto'; import 'payment.proto';\n\
         message Id {{ uint64 number = 1; }}\n\
         service Order {{ {service_options} rpc Ship(Id) returns (Id);\n\
         rpc Get(Id) returns (Id) {{ option idempotency_level = NO_SIDE_EFFECTS; }}\n\
         {methods} }}"
    );
    fs::write(&file, order).unwrap();
    fs::write(dir.path().join("payment.proto"), PAYMENT).unwrap();
    builder.out_dir(dir.path()).compile(&[file])?;
    let code: String = fs::read_to_string(dir.path().join("shop.rs")).unwrap().split_whitespace().collect();
    // prettyplease adds a trailing comma when it wraps a list.
    Ok(code.replace(",>", ">").replace(",)", ")"))
}

fn reply_method(name: &str, target: &str, options: &str) -> String {
    format!(
        "rpc {name}(outpost.v1.Reply) returns (google.protobuf.Empty) {{ option (outpost.v1.reply_to) = '{target}'; \
         {options} }}"
    )
}

#[test]
fn reply_method_has_the_types_of_its_target() {
    for (target, types) in [
        ("pay.v1.Payment.Charge", "super::super::pay::v1::Ask,super::super::pay::v1::ask::Receipt"),
        ("pay.v1.Payment.Time", "::core::primitive::i64,::prost_types::Timestamp"),
        (".shop.Order.Ship", "super::Id,super::Id"),
        ("Order.Ship", "super::Id,super::Id"),
        ("*", "(),()"),
    ] {
        let code = compile(configure(), ENTITIES, &reply_method("Done", target, "")).unwrap();
        for expected in [
            format!("pubfndone()->::outpost::ReplyMethod<{types},"),
            format!("reply:::outpost::Reply<{types}>"),
            "request:tonic::Request<::outpost::codegen::ReplyMessage>".to_owned(),
            r#"("Get","number"),("Done","key")]"#.to_owned(),
            "pubfnship(request:&super::Id)->::outpost::Call<super::Id,super::Id,".to_owned(),
        ] {
            assert!(code.contains(&expected), "expected `{expected}` in {code}");
        }
        let (_, handle) = code.split_once("implOrderHandle{").unwrap();
        assert!(handle.contains("fnship(") && !handle.contains("fndone("), "{handle}");
    }
}

#[test]
fn target_types_follow_extern_paths() {
    let builder = configure().tonic(|tonic| tonic.extern_path(".pay.v1", "::payments"));
    let code = compile(builder, ENTITIES, &reply_method("Done", "pay.v1.Payment.Charge", "")).unwrap();
    assert!(code.contains("ReplyMethod<::payments::Ask,::payments::ask::Receipt,"), "{code}");
}

#[test]
fn retired_reply_method_is_served_but_cannot_be_chosen() {
    let method = reply_method("Done", "Order.Ship", "option (outpost.v1.retired) = true;");
    let code = compile(configure(), ENTITIES, &method).unwrap();
    assert!(code.contains("reply:::outpost::Reply<") && !code.contains("ReplyMethod"), "{code}");
}

#[test]
fn invalid_reply_methods_are_rejected_with_a_location() {
    let valid = reply_method("Done", "Order.Ship", "");
    for (methods, problem) in [
        (reply_method("Done", "pay.v1.Payment.Refund", ""), "target `pay.v1.Payment.Refund`; expected a name"),
        (reply_method("Done", "", ""), "an import of the file"),
        (reply_method("Done", "pay.v1.Payment.Watch", ""), "which is a streaming method"),
        (reply_method("Done", "Order.Get", ""), "which is a read-only entity method"),
        (reply_method("Done", "Order.Done", ""), "which is a reply method itself"),
        (reply_method("Done", "*", "option idempotency_level = NO_SIDE_EFFECTS;"), "because it is read-only"),
        (reply_method("Done", "*", "option (outpost.v1.keyless) = ANY;"), "remove `keyless`"),
        (reply_method("Done", "*", "option (outpost.v1.method_key) = 'method';"), "remove `method_key`"),
        (reply_method("Done", "*", "option (outpost.v1.subscribe) = true;"), "remove `subscribe`"),
        (reply_method("First", "*", "") + &reply_method("Done", "*", ""), "`First` is already the service's fallback"),
        (valid.replace("(outpost.v1.Reply)", "(Id)"), "declare it as `rpc Done(outpost.v1.Reply) returns"),
        (valid.replace("(google.protobuf.Empty)", "(Id)"), "wrong signature"),
        (valid.replace("returns (", "returns (stream "), "wrong signature"),
        ("rpc Done(outpost.v1.Reply) returns (Id);".to_owned(), "is not a reply method; add `option"),
    ] {
        let text = compile(configure(), ENTITIES, &methods).unwrap_err().to_string();
        assert!(text.contains("order.proto:6:") && text.contains("method `Done`") && text.contains(problem), "{text}");
        assert_eq!(text.lines().count(), 1, "{text}");
    }
    let text = compile(configure(), "", &valid).unwrap_err().to_string();
    assert!(text.contains("order.proto:6:") && text.contains("outside of an entity service"), "{text}");
}

#[test]
fn reply_cannot_be_a_field() {
    let text = compile(configure(), ENTITIES, "} message Log { outpost.v1.Reply last = 1;").unwrap_err().to_string();
    assert!(text.contains("order.proto:6:17: field `shop.Log.last` cannot"), "{text}");
}
