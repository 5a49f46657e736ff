//! `GET /v1/openapi.json`: the API as OpenAPI 3.1, for client generators.
//!
//! Request and response schemas come from each handler's types, and summaries from the table of endpoints.

use std::borrow::Cow;

use axum::http::Method;
use schemars::generate::{SchemaGenerator, SchemaSettings};
use serde_json::{Map, Value, json};

use crate::http::signature::Operation;
use sensorctl_api::endpoints;
use sensorctl_api::model::{ApiErrorBody, EstimateRow, ReadingRow};
use sensorctl_api::request::Request;
use sensorctl_core::data::roster::Role;
use sensorctl_values::vec_map::VecMap;

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Where schemas stand in the description.
const SCHEMAS: &str = "/components/schemas";

/// A route, and the function that describes its handler's request and response.
pub(super) struct Route {
    pub method: Method,
    pub path: Cow<'static, str>,
    pub role: Option<Role>,
    pub summary: &'static str,
    pub describe: fn(&mut Operation<'_>),
}

impl Route {
    fn serves(&self, request: &Request) -> bool {
        self.method == request.method && self.path == request.path
    }
}

/// The description of these routes.
pub(super) fn describe(routes: &[Route]) -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.definitions_path = SCHEMAS.into());
    let mut request_schemas = SchemaGenerator::new(settings.clone().for_deserialize());
    let mut response_schemas = SchemaGenerator::new(settings.for_serialize());
    let error = response_schemas.subschema_for::<ApiErrorBody>();

    let mut paths: VecMap<String, Map<String, Value>> = VecMap::new();
    for route in routes {
        let mut operation = Operation {
            request_schemas: &mut request_schemas,
            response_schemas: &mut response_schemas,
            query: Vec::new(),
            body: None,
            answer: None,
        };
        (route.describe)(&mut operation);

        let path = route.path.replace("{*", "{");
        let error = influx_error(&route.path).unwrap_or_else(|| json!(error));
        let mut operation = operation_object(route, &path, operation, &error);
        describe_events(route, &mut operation, &mut response_schemas);
        paths.entry(path).or_default().insert(route.method.as_str().to_lowercase(), operation);
    }

    let mut schemas = request_schemas.take_definitions(true);
    schemas.extend(response_schemas.take_definitions(true));
    schemas.values_mut().for_each(constants_to_enum);
    json!({
        "openapi": "3.1.0",
        "info": { "title": "sensorctl", "version": VERSION, "description": "Every gateway answers all of this." },
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": { "token": {
                "type": "http", "scheme": "bearer", "description": "closed clusters ask for one, made by `sensorctl token`",
            } },
        },
    })
}

/// Rewrites a choice of strings as an `enum`, with their descriptions in its own. Client generators read only the first
/// `const` of a `oneOf`.
fn constants_to_enum(schema: &mut Value) {
    let Some(choices) = schema.get("oneOf").and_then(Value::as_array) else { return };
    let mut names = Vec::new();
    let mut description = schema["description"].as_str().unwrap_or_default().to_owned() + "\n";
    for choice in choices {
        match (&choice["const"], &choice["enum"]) {
            (Value::String(name), _) => {
                names.push(json!(name));
                description += &format!("\n- `{name}`: {}", choice["description"].as_str().unwrap_or_default());
            }
            (_, Value::Array(undescribed)) if choice["type"] == "string" => names.extend(undescribed.iter().cloned()),
            _ => return,
        }
    }
    *schema = json!({ "type": "string", "enum": names, "description": description.trim() });
}

/// The Operation Object of a route. `error` is the schema of its error responses.
fn operation_object(
    route: &Route,
    path: &str,
    Operation { query, body, answer, .. }: Operation<'_>,
    error: &Value,
) -> Value {
    let names = path.split('{').skip(1).filter_map(|rest| rest.split_once('}'));
    let of_path = names.map(|(name, _)| {
        let description = path_parameter(path, name);
        json!({ "name": name, "in": "path", "description": description, "required": true, "schema": { "type": "string" } })
    });
    let mut operation = json!({
        "operationId": name(&route.method, path),
        "summary": route.summary,
        "parameters": of_path.chain(query).collect::<Vec<_>>(),
        "responses": {
            "2XX": answer.unwrap_or_else(|| json!({ "description": "done" })),
            "default": {
                "description": "why not, and what to do",
                "content": { "application/json": { "schema": error } },
            },
        },
        "security": route.role.map_or_else(|| json!([{}]), |_| json!([{}, { "token": [] }])),
    });

    if let Some(media_type) = raw_media_type(&route.path) {
        let schema = match media_type {
            "application/json" => json!({}),
            "application/octet-stream" => json!({ "type": "string", "format": "binary" }),
            _ => json!({ "type": "string" }),
        };
        // A page reports its own errors as a page too. Generated clients expect one media type for each status.
        if media_type == "text/html" {
            for status in ["404", "410", "503"] {
                operation["responses"][status] =
                    json!({ "description": "why not", "content": { media_type: { "schema": schema } } });
            }
        }
        operation["responses"]["2XX"]["content"][media_type] = json!({ "schema": schema });
    }

    if let Some(role) = route.role {
        operation["description"] = json!(format!("Needs the role {}.{}", json!(role), audience(route)));
    }
    if route.method != Method::GET
        && let Some(body) = body
    {
        operation["requestBody"] = body;
    }
    operation
}

/// What a parameter of this path names.
fn path_parameter(path: &str, name: &str) -> Option<&'static str> {
    let resource = path.split('/').nth(2).unwrap_or_default();
    Some(match (resource, name) {
        (_, "node" | "gateway") => "The name of a gateway.",
        (_, "region") => "The name of a region.",
        (_, "sensor") => "A sensor, as `GATEWAY:CHANNEL`.",
        (_, "hash") => "Its SHA-256, in 64 hexadecimal digits.",
        (_, "token") => "The secret of a link in a notification.",
        ("checkpoints", "index") => "The index of a checkpoint, or its hash.",
        ("history", "store") => "The id of the gateway's data directory, as `GET /v1/history/blocks` lists it.",
        ("history", "number") => "The number of a block in its chain.",
        ("forget", "what") => "A gateway, or `GATEWAY:CHANNEL`.",
        ("alarms", "id") => "The `id` of an alarm, as `GET /v1/alarms` lists it.",
        ("silences", "id") => "The `id` of a silence.",
        ("removals", "id") => "An id that the caller chooses for its removal.",
        ("lacking-sources", "name") => "The name of a source.",
        ("outputs", "name") => "The name of an output.",
        ("receivers", "name") => "The name of a receiver.",
        ("tokens", "name") => "The name of a token.",
        _ => return None,
    })
}

/// A sentence for the routes that other programs have no use for.
fn audience(route: &Route) -> &'static str {
    let between_gateways = [endpoints::FUSE_SUMMARY.request, endpoints::RESET_BASELINES.request];
    let of_commands = [
        endpoints::STAMPS.request,
        endpoints::TAILS.request,
        endpoints::TAKE_TURN.request,
        endpoints::TAKE_REMOVAL_TURN.request,
        endpoints::END_REMOVAL_TURN.request,
    ];

    if between_gateways.iter().any(|request| route.serves(request)) {
        " This operation is between gateways, and not meant for clients."
    } else if of_commands.iter().any(|request| route.serves(request)) {
        " This operation is a step of sensorctl's own commands, and not meant for other clients."
    } else {
        ""
    }
}

/// Adds the events of a watch. OpenAPI 3.1 has no field for them, and generated clients would take a `schema` for that of
/// the whole answer. So they are in an extension that is named after the `itemSchema` of 3.2.
fn describe_events(route: &Route, operation: &mut Value, schemas: &mut SchemaGenerator) {
    let event = |name: &str, description: &str, data: Value| {
        json!({
            "type": "object", "description": description, "required": ["event", "data"],
            "properties": {
                "event": { "type": "string", "enum": [name] },
                "data": data,
            },
        })
    };
    let json_data =
        |schema: Value| json!({ "type": "string", "contentMediaType": "application/json", "contentSchema": schema });

    let mut events = if route.serves(&endpoints::WATCH.request) {
        vec![
            event("reading", "A new reading.", json_data(json!(schemas.subschema_for::<ReadingRow>()))),
            event(
                "missed",
                "The number of changes that the client was too slow for. Ask for the latest readings again.",
                json_data(json!({ "type": "integer" })),
            ),
        ]
    } else if route.serves(&endpoints::FUSE_WATCH.request) {
        vec![event("estimate", "A new estimate.", json_data(json!(schemas.subschema_for::<EstimateRow>())))]
    } else {
        return;
    };
    events.push(event(
        "unreachable",
        "The name of a region that is missing until it is back.",
        json!({ "type": "string" }),
    ));

    let answer = &mut operation["responses"]["2XX"];
    answer["description"] = json!("server-sent events, each as `x-itemSchema` describes it");
    answer["content"]["text/event-stream"]["x-itemSchema"] = json!({ "oneOf": events });
}

/// The media type of a route whose handler writes its answer itself.
fn raw_media_type(path: &str) -> Option<&'static str> {
    match path {
        "/metrics" => Some("application/openmetrics-text"),
        "/v1/checkpoints/{index}" | "/v1/documents/{hash}" | "/v1/fuse/summary" | "/v1/rules/sets/{hash}" => {
            Some("application/json")
        }
        "/v1/checkpoints/{index}/body" | "/v1/readings/stream" => Some("application/x-ndjson"),
        "/v1/history/blocks/{node}/{store}/{number}" => Some("application/octet-stream"),
        "/ack/{gateway}/{token}" => Some("text/html"),
        _ => None,
    }
}

/// The schema of the errors of a route that answers as InfluxDB does.
fn influx_error(path: &str) -> Option<Value> {
    let fields: &[&str] = match path {
        "/write" | "/query" | "/api/v3/write_lp" => &["error"],
        "/api/v2/write" => &["code", "message"],
        _ => return None,
    };
    let properties: Map<_, _> = fields.iter().map(|name| ((*name).to_owned(), json!({ "type": "string" }))).collect();
    Some(json!({ "type": "object", "required": fields, "properties": properties }))
}

/// The operation id: `get_checkpoints_index_body`.
fn name(method: &Method, path: &str) -> String {
    let words = path.split(['/', '{', '}', '.']).filter(|word| !matches!(*word, "" | "v1" | "json"));
    [method.as_str().to_lowercase()].iter().map(String::as_str).chain(words).collect::<Vec<_>>().join("_")
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_choice_of_strings_is_an_enum_that_keeps_their_descriptions_and_other_choices_stay() {
        let described = describe(&crate::http::routes::all().into_listed());
        let schemas = &described["components"]["schemas"];
        assert_eq!(schemas["Severity"]["enum"], json!(["info", "warning", "critical"]));
        assert!(schemas["Severity"]["description"].as_str().unwrap().contains("`critical`: Needs"));
        assert!(!described.to_string().contains(r#""const":"#), "a client generator reads only the first constant");

        let mixed = json!({ "oneOf": [{ "const": "all" }, { "type": "object" }] });
        let mut rewritten = mixed.clone();
        constants_to_enum(&mut rewritten);
        assert_eq!(rewritten, mixed);
    }

    #[test]
    fn every_endpoint_has_a_route_and_a_summary_and_every_schema_is_defined() {
        let described = describe(&crate::http::routes::all().into_listed());

        let operations = described["paths"].as_object().unwrap().iter().flat_map(|(path, of_path)| {
            of_path.as_object().unwrap().iter().map(move |(method, operation)| (format!("{method} {path}"), operation))
        });
        let operations: BTreeMap<String, &Value> = operations.collect();
        assert_eq!(operations.len(), sensorctl_api::endpoints::COUNT);
        for (name, operation) in &operations {
            assert_ne!(operation["summary"], "", "{name} has no summary");
            assert_eq!(operation.get("tags"), None, "tags would move the modules of generated clients");
            for parameter in operation["parameters"].as_array().unwrap() {
                assert!(parameter["description"].is_string(), "{name}: {} has no description", parameter["name"]);
            }
        }
        let ids: Vec<_> = operations.values().map(|operation| operation["operationId"].as_str().unwrap()).collect();
        assert_eq!(ids.iter().collect::<std::collections::BTreeSet<_>>().len(), ids.len(), "{ids:?}");

        let text = described.to_string();
        for reference in text.split("\"$ref\":\"#").skip(1).filter_map(|rest| rest.split('"').next()) {
            assert!(described.pointer(reference).is_some(), "{reference}");
        }

        let readings = operations["get /v1/readings"];
        assert_eq!(
            readings["responses"]["2XX"]["content"]["application/json"]["schema"]["$ref"],
            "#/components/schemas/Readings"
        );
        assert!(
            readings["parameters"]
                .as_array()
                .unwrap()
                .iter()
                .any(|one| one["name"] == "pattern" && one["required"] == false)
        );

        for (name, status, media_type) in [
            ("get /metrics", "2XX", "application/openmetrics-text"),
            ("get /v1/checkpoints/{index}", "2XX", "application/json"),
            ("get /v1/checkpoints/{index}/body", "2XX", "application/x-ndjson"),
            ("get /v1/documents/{hash}", "2XX", "application/json"),
            ("post /ack/{gateway}/{token}", "410", "text/html"),
        ] {
            assert!(operations[name]["responses"][status]["content"][media_type].is_object(), "{name}");
        }

        let is_between_gateways = |name: &str| operations[name]["description"].to_string().contains("between gateways");
        assert!(is_between_gateways("delete /v1/baselines") && !is_between_gateways("get /v1/baselines"));

        let events = &operations["get /v1/watch"]["responses"]["2XX"]["content"]["text/event-stream"]["x-itemSchema"];
        let events = events["oneOf"].as_array().unwrap();
        let names = Vec::from_iter(events.iter().map(|event| &event["properties"]["event"]["enum"][0]));
        assert_eq!(names, ["reading", "missed", "unreachable"]);
        assert_eq!(events[0]["properties"]["data"]["contentSchema"]["$ref"], "#/components/schemas/ReadingRow");

        let state = &described["components"]["schemas"]["NodeStatus"]["properties"]["liveness"];
        assert!(state["type"] == "string" && state.get("enum").is_none(), "clients must accept later values: {state}");

        let written = &operations["post /v1/readings"]["requestBody"]["content"]["application/json"]["schema"];
        assert_eq!(written["$ref"], "#/components/schemas/Written");
        assert!(described["components"]["schemas"]["Written"].to_string().contains("PushReading"));
    }
}
