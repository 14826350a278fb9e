//! `/admin/v1/openapi.json`: an OpenAPI 3.1 description of this port, generated from the handlers'
//! types.
//!
//! Elsewhere: the entry of each route (`routes`).

pub(super) mod headers;

use axum::http::Method;
pub use minikv_http::error_body::Why;
pub use minikv_http::kv::schema_rules as rules;
use minikv_model::auth::action::Action;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::actions::{self, Permission};

type SchemaOf = fn(&mut SchemaGenerator) -> Schema;
/// Name, description and value pattern of each header.
type Headers = &'static [(&'static str, &'static str, &'static str)];

/// The OpenAPI entry of a route.
pub(super) struct Operation {
    /// Its name in generated clients.
    pub id: &'static str,
    about: &'static str,
    query: Option<SchemaOf>,
    /// Query parameters that this method requires.
    needs: &'static [&'static str],
    /// Path parameters that accept only certain values.
    path_parameters: [Option<(&'static str, SchemaOf)>; 2],
    headers: Headers,
    response_headers: Headers,
    accepts_basic: bool,
    body: Option<SchemaOf>,
    requires_body: bool,
    /// Whether the body is arbitrary bytes.
    takes_bytes: bool,
    /// The response schema. `None` means a text response.
    answer: Option<SchemaOf>,
    /// The media type of a text response.
    kind: &'static str,
    /// The schema of one line of a streaming response, if a parameter can request one.
    line: Option<SchemaOf>,
    /// Success status codes.
    done: &'static [u16],
    /// Error status codes other than those that any signed request can get.
    errors: &'static [u16],
}

pub(super) const fn operation(id: &'static str, about: &'static str) -> Operation {
    Operation {
        id,
        about,
        query: None,
        needs: &[],
        path_parameters: [None; 2],
        headers: &[],
        response_headers: &[],
        accepts_basic: false,
        body: None,
        requires_body: true,
        takes_bytes: false,
        answer: None,
        kind: "text/plain",
        line: None,
        done: &[200],
        errors: &[],
    }
}

impl Operation {
    pub(super) const fn query<T: JsonSchema>(mut self) -> Operation {
        self.query = Some(T::json_schema);
        self
    }

    pub(super) const fn needs(mut self, names: &'static [&'static str]) -> Operation {
        self.needs = names;
        self
    }

    pub(super) const fn path_parameter<T: JsonSchema>(self, name: &'static str) -> Operation {
        self.path_parameter_with(name, T::json_schema)
    }

    pub(super) const fn path_parameter_with(
        mut self,
        name: &'static str,
        schema: SchemaOf,
    ) -> Operation {
        assert!(self.path_parameters[1].is_none(), "`places` is full");
        self.path_parameters = [Some((name, schema)), self.path_parameters[0]];
        self
    }

    pub(super) const fn body<T: JsonSchema>(mut self) -> Operation {
        self.body = Some(SchemaGenerator::subschema_for::<T>);
        self
    }

    /// A body that a request may omit, which is the same as sending `{}`.
    pub(super) const fn optional_body<T: JsonSchema>(mut self) -> Operation {
        self.requires_body = false;
        self.body::<T>()
    }

    pub(super) const fn answers<T: JsonSchema>(mut self) -> Operation {
        self.answer = Some(SchemaGenerator::subschema_for::<T>);
        self
    }

    pub(super) const fn or_lines<T: JsonSchema>(mut self) -> Operation {
        self.line = Some(SchemaGenerator::subschema_for::<T>);
        self
    }

    pub(super) const fn text(mut self, kind: &'static str) -> Operation {
        self.kind = kind;
        self
    }

    pub(super) const fn headers(mut self, headers: Headers) -> Operation {
        self.headers = headers;
        self
    }

    pub(super) const fn returns(mut self, headers: Headers) -> Operation {
        self.response_headers = headers;
        self
    }

    pub(super) const fn accepts_basic(mut self) -> Operation {
        self.accepts_basic = true;
        self
    }

    pub(super) const fn paged(self) -> Operation {
        self.headers(headers::OF_PAGES)
    }

    pub(super) const fn takes_bytes(mut self) -> Operation {
        self.takes_bytes = true;
        self
    }

    pub(super) const fn done(mut self, statuses: &'static [u16]) -> Operation {
        self.done = statuses;
        self
    }

    pub(super) const fn or(mut self, errors: &'static [u16]) -> Operation {
        self.errors = errors;
        self
    }

    fn describe(
        &self,
        path: &str,
        permission: Permission,
        requests: &mut SchemaGenerator,
        answers: &mut SchemaGenerator,
    ) -> Value {
        let mut parameters = Vec::new();
        for name in template(path).split('{').skip(1) {
            let name = name.split('}').next().unwrap_or_default();
            let mut path_parameters = self.path_parameters.iter().flatten();
            let known = path_parameters.find(|(own, _)| *own == name);
            let schema = match known {
                Some((_, schema)) => schema(requests).to_value(),
                None => json!({ "type": "string", "minLength": 1 }),
            };
            parameters.push(parameter("path", name, true, schema));
        }
        if let Some(query) = self.query {
            let schema = query(requests).to_value();
            let required = schema["required"].as_array();
            for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
                let is_required = self.needs.contains(&name.as_str())
                    || required.is_some_and(|names| names.iter().any(|one| one == name));
                parameters.push(parameter(
                    "query",
                    name,
                    is_required,
                    without_null(schema.clone()),
                ));
            }
        }
        for (name, about, pattern) in self.headers {
            let schema = json!({ "type": "string", "pattern": pattern });
            let mut header = parameter("header", name, false, schema);
            header["description"] = (*about).into();
            parameters.push(header);
        }
        let mut described = json!({
            "operationId": self.id,
            "summary": self.about,
            "parameters": parameters,
            "responses": self.responses(permission, answers),
        });
        if let Some(body) = self.body {
            described["requestBody"] = json!({
                "required": self.requires_body,
                "content": { "application/json": { "schema": body(requests) } },
            });
        }
        if self.takes_bytes {
            described["requestBody"] = json!({ "content": { "application/octet-stream": {} } });
        }
        if self.accepts_basic {
            described["security"] = json!([{ "signature": [] }, { "secret": [] }, { "token": [] }]);
        }
        let who = match permission {
            Permission::Public | Permission::Metrics => {
                described["security"] = json!([]);
                return described;
            }
            Permission::Bucket => {
                described["security"] =
                    json!([{ "signature": [] }, { "secret": [] }, { "token": [] }, {}]);
                let who = "Requires the same permissions as the equivalent S3 request, from the caller's policies or the bucket policy.";
                who.to_owned()
            }
            Permission::AnyKey => "Available to any access key.".to_owned(),
            Permission::Policy(action @ (Action::ReadUsage | Action::ReadAudit)) => format!(
                "Requires `{}` for the caller's own tenant, or `{}` for all tenants.",
                action.name(),
                actions::of_all_tenants(Some(action)).name(),
            ),
            Permission::Policy(action) => format!("Requires `{}`.", action.name()),
            Permission::AccessKeys => "Requires `minikv:ManageUsers`. Users with self-service enabled can manage their own keys without it.".to_owned(),
            Permission::Root | Permission::Invite => "Requires the root key.".to_owned(),
        };
        described["description"] = who.into();
        described
    }

    fn responses(
        &self,
        permission: Permission,
        answers: &mut SchemaGenerator,
    ) -> Map<String, Value> {
        let mut content = match self.answer {
            Some(answer) => json!({ "application/json": { "schema": answer(answers) } }),
            None => json!({ self.kind: { "schema": { "type": "string" } } }),
        };
        if let Some(line) = self.line {
            content["application/x-ndjson"] = json!({ "schema": line(answers) });
            content["text/event-stream"] = json!({ "schema": { "type": "string" } });
        }
        let mut all = Map::new();
        for status in self.done {
            let mut done = json!({ "description": "success" });
            // These have no body.
            if ![204, 304].contains(status) {
                done["content"] = content.clone();
                for (name, about, pattern) in self.response_headers {
                    let schema = json!({ "type": "string", "pattern": pattern });
                    done["headers"][name] = json!({ "description": about, "schema": schema });
                }
            }
            all.insert(status.to_string(), done);
        }
        let always: &[u16] = match permission {
            Permission::Public | Permission::Metrics => &[],
            _ => &[400, 403, 503],
        };
        for status in always.iter().chain(self.errors) {
            let about = match status {
                400 => "the request is invalid",
                403 => "the signature is invalid or missing, or the caller is not authorized",
                404 => "the resource does not exist",
                409 => "the request conflicts with the current state",
                410 => "the changes after this token are no longer retained; list the keys again",
                412 => "a condition failed; `revision` is the current revision",
                413 => "the request is too large",
                416 => "the range starts after the end of the value",
                422 => "the idempotency key was already used for a different request",
                500 => "the stored value is corrupt",
                501 => "the request needs a higher cluster version",
                507 => "the disk is full, or a quota is exceeded",
                _ => "temporarily unavailable; try again",
            };
            let content = match permission {
                Permission::Public => json!({ "text/plain": { "schema": { "type": "string" } } }),
                _ => json!({
                    "application/json": { "schema": answers.subschema_for::<Refusal>() },
                }),
            };
            let refusal = json!({ "description": about, "content": content });
            all.insert(status.to_string(), refusal);
        }
        all
    }
}

/// The route's path in OpenAPI syntax, which has no wildcard for a parameter that spans slashes.
fn template(path: &str) -> String {
    path.replace("{*", "{")
}

fn parameter(location: &str, name: &str, required: bool, schema: Value) -> Value {
    json!({ "name": name, "in": location, "required": required, "schema": bounded(schema) })
}

/// Adds the maximum of an integer type, which schemars omits for 32 and 64 bits.
fn bounded(mut schema: Value) -> Value {
    let maximum = match schema["format"].as_str() {
        Some("uint32") => u64::from(u32::MAX),
        Some("uint64" | "uint") => u64::MAX,
        _ => return schema,
    };
    if schema["maximum"].is_null() {
        schema["maximum"] = maximum.into();
    }
    schema
}

/// A URL cannot express null, so null parameters are omitted instead.
fn without_null(mut schema: Value) -> Value {
    if let Some(types) = schema["type"].as_array() {
        let mut types = types.iter().filter(|one| *one != "null");
        schema["type"] = types.next().cloned().unwrap_or_default();
    }
    if let Some(schema) = schema.as_object_mut() {
        schema.remove("default");
    }
    schema
}

/// The body of every error response.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct Refusal {
    pub error: Why,
}

pub(super) fn document<'a>(
    routes: impl Iterator<Item = (&'a Method, &'a str, Permission, &'a Operation)>,
) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    let mut requests = settings.clone().for_deserialize().into_generator();
    let mut answers = settings.for_serialize().into_generator();
    let mut paths = Map::new();
    for (method, path, permission, operation) in routes {
        let methods = paths.entry(template(path)).or_insert_with(|| json!({}));
        methods[method.as_str().to_lowercase()] =
            operation.describe(path, permission, &mut requests, &mut answers);
    }
    let mut schemas = answers.take_definitions(true);
    schemas.extend(requests.take_definitions(true));
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "minikv",
            "version": "1",
            "description": "The HTTP port. Requests to /admin/ are signed with Signature Version 4, as for AWS, for the service minikv in \
                            any region; the signature covers the body. Fields are added, but never renamed or removed.",
        },
        "security": [{ "signature": [] }],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "signature": {
                    "type": "apiKey",
                    "in": "header",
                    "name": "Authorization",
                    "description": "AWS4-HMAC-SHA256. The path is percent-encoded once for signing, as for S3.",
                    "x-amazon-apigateway-authtype": "awsSigv4",
                },
                "secret": {
                    "type": "http",
                    "scheme": "basic",
                    "description": "Access key and secret key, over HTTPS or from this machine",
                },
                "token": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "A token from `minikv access-key token`, over HTTPS or from this machine",
                },
            },
        },
    })
}
