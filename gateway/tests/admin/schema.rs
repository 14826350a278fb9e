//! Validates a JSON value against the subset of JSON Schema that the `/admin/v1/` document uses.

use serde_json::{Map, Value};

/// `document` resolves `$ref`. Panics with the location of the mismatch.
pub fn check(document: &Value, schema: &Value, value: &Value, at: &str) {
    let words = match schema {
        Value::Bool(true) => return,
        Value::Object(words) => words,
        other => panic!("{at}: {other} is not a schema that accepts any value"),
    };
    for (word, said) in words {
        match word.as_str() {
            "$ref" => {
                let path = said.as_str().unwrap().trim_start_matches('#');
                check(document, document.pointer(path).unwrap(), value, at);
            }
            "type" => {
                let types = said
                    .as_array()
                    .map_or(std::slice::from_ref(said), Vec::as_slice);
                let fits = types.iter().any(|one| is(one.as_str().unwrap(), value));
                assert!(fits, "{at}: {value} is not of type {said}");
            }
            "enum" => assert!(said.as_array().unwrap().contains(value), "{at}: {value}"),
            "const" => assert_eq!(said, value, "{at}"),
            "anyOf" | "oneOf" => {
                let fits = |schema: &Value| {
                    std::panic::catch_unwind(|| check(document, schema, value, at)).is_ok()
                };
                assert!(said.as_array().unwrap().iter().any(fits), "{at}: {value}");
            }
            "items" => {
                for (number, item) in value.as_array().into_iter().flatten().enumerate() {
                    check(document, said, item, &format!("{at}[{number}]"));
                }
            }
            "properties" => check_fields(document, words, value, at),
            "required" => {
                for name in said.as_array().unwrap() {
                    let name = name.as_str().unwrap();
                    assert!(value.get(name).is_some(), "{at}.{name} is missing: {value}");
                }
            }
            "patternProperties" => {
                for (name, inner) in value.as_object().into_iter().flatten() {
                    let number = name.parse::<u64>();
                    assert!(number.is_ok(), "{at}: the only pattern is that of numbers");
                    let schema = said.as_object().unwrap().values().next().unwrap();
                    check(document, schema, inner, &format!("{at}.{name}"));
                }
            }
            "minimum" => assert!(value.is_null() || value.as_f64() >= said.as_f64(), "{at}"),
            "maximum" => assert!(value.is_null() || value.as_f64() <= said.as_f64(), "{at}"),
            "additionalProperties" | "default" | "description" | "format" | "title" => {}
            word => panic!("{at}: this test does not know {word}"),
        }
    }
}

/// Every field must be described, so that responses have no fields that clients do not know.
fn check_fields(document: &Value, schema: &Map<String, Value>, value: &Value, at: &str) {
    for (name, inner) in value.as_object().into_iter().flatten() {
        let described = schema["properties"].get(name);
        let described = described.unwrap_or_else(|| panic!("{at}.{name} is not described"));
        check(document, described, inner, &format!("{at}.{name}"));
    }
}

fn is(kind: &str, value: &Value) -> bool {
    match kind {
        "null" => value.is_null(),
        "boolean" => value.is_boolean(),
        "integer" => value.is_i64() || value.is_u64(),
        "number" => value.is_number(),
        "string" => value.is_string(),
        "array" => value.is_array(),
        "object" => value.is_object(),
        kind => panic!("{kind} is not a type"),
    }
}
