//! Tests how an application's subcommands describe its Rust services.

use std::process::Command;

use serde_json::{Value, json};

fn run(arguments: &[&str]) -> String {
    let output = Command::new(env!("CARGO_BIN_EXE_node")).env("TEST_APP", "desk").args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn openapi_has_the_types_and_comments_of_public_methods() {
    let document: Value = serde_json::from_str(&run(&["openapi"])).unwrap();
    let paths = document["paths"].as_object().unwrap();
    let mut names: Vec<_> = paths.keys().collect();
    names.sort();
    assert_eq!(names, ["/Tickets/close/{key}", "/Tickets/get/{key}", "/Tickets/post/{key}"]);
    assert_eq!(document["tags"][0]["description"], "Support tickets.");

    let post = &paths["/Tickets/post/{key}"]["post"];
    assert!(post["description"].as_str().unwrap().starts_with("Adds a message, and returns its number."), "{post}");
    assert_eq!(post["parameters"][1]["name"], "Idempotency-Key");
    let error = &post["responses"]["4XX"]["content"]["application/json"]["schema"];
    assert_eq!(error["properties"]["refusal"], json!({"$ref": "#/components/schemas/Tickets.PostError"}));

    let schemas = &document["components"]["schemas"];
    let arguments = json!({"type": "object", "required": ["author", "body"], "properties": {
        "author": {"type": "string", "format": "uuid"},
        "body": {"$ref": "#/components/schemas/Tickets.Body"},
        "cc": {"anyOf": [{"type": "string"}, {"type": "null"}]},
    }});
    assert_eq!(schemas["Tickets.TicketsPostArgs"], arguments);
    let variants = &schemas["Tickets.Body"]["oneOf"];
    assert_eq!(variants[0], json!({"type": "string", "enum": ["Empty"]}));
    assert_eq!(
        variants[2],
        json!({"type": "object", "required": ["Text"], "properties": {"Text": {"type": "string"}}})
    );
}

#[test]
fn the_call_graph_has_the_handles_in_a_struct_of_dependencies() {
    let graph = run(&["modules", "--graph", "-o", "dot"]);
    assert!(graph.contains(r#""tickets" -> "mail""#), "{graph}");
}
