// SPDX-License-Identifier: Apache-2.0
//! The OpenAPI 3.1 document. Its schemas are JSON Schema 2020-12, which schemars derives from the types.
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use crate::problem::ProblemDocument;

/// Returns the schema of a type, and adds the types that it refers to to the generator.
type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Get,
    Post,
    Change,
}

/// The description of an operation: `Operation::get("/topics", "listTopics", "Lists the topics.").returns::<Topics>()`.
#[derive(Debug)]
pub(crate) struct Operation {
    pub(super) kind: Kind,
    /// Without the prefix of the API. Its parameters are described as text.
    pub(super) path: &'static str,
    id: &'static str,
    summary: &'static str,
    query: Vec<SchemaOf>,
    body: Option<SchemaOf>,
    /// Media type and schema.
    response: Option<(&'static str, SchemaOf)>,
}

impl Operation {
    fn new(kind: Kind, path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self { kind, path, id, summary, query: Vec::new(), body: None, response: None }
    }

    /// Reads, by GET.
    pub(crate) fn get(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new(Kind::Get, path, id, summary)
    }

    /// Has a body and changes nothing, such as a preview.
    pub(crate) fn post(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new(Kind::Post, path, id, summary)
    }

    /// Changes the cluster, by POST. It is refused unless the console allows changes.
    pub(crate) fn change(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new(Kind::Change, path, id, summary)
    }

    /// The fields of this struct are parameters of the query.
    pub(crate) fn query<T: JsonSchema>(mut self) -> Self {
        self.query.push(T::json_schema);
        self
    }

    /// The request has this JSON.
    pub(crate) fn body<T: JsonSchema>(self) -> Self {
        Self { body: Some(SchemaGenerator::subschema_for::<T>), ..self }
    }

    /// The response has this JSON. Without a response, the status is 204.
    pub(crate) fn returns<T: JsonSchema>(self) -> Self {
        Self { response: Some(("application/json", SchemaGenerator::subschema_for::<T>)), ..self }
    }

    /// The response is a stream with this JSON on each line.
    pub(crate) fn streams<T: JsonSchema>(self) -> Self {
        Self { response: Some(("application/x-ndjson", SchemaGenerator::subschema_for::<T>)), ..self }
    }

    /// The response has bytes of any kind.
    pub(crate) fn downloads(self) -> Self {
        Self { response: Some(("application/octet-stream", |_| Schema::default())), ..self }
    }
}

/// The document so far.
pub(super) struct Document {
    generator: SchemaGenerator,
    paths: Map<String, Value>,
}

impl Document {
    pub(super) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|it| it.definitions_path = "/components/schemas".into());
        Self { generator: settings.into_generator(), paths: Map::new() }
    }

    pub(super) fn add(&mut self, operation: Operation) {
        let Operation { kind, path, id, summary, query, body, response } = operation;
        let generator = &mut self.generator;
        let in_path = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let mut parameters: Vec<Value> = in_path
            .map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}))
            .collect();
        for schema in query {
            parameters.extend(query_parameters(&schema(generator)));
        }
        let problem = json!({"application/problem+json": {"schema": generator.subschema_for::<ProblemDocument>()}});
        let mut described = json!({
            "operationId": id,
            "summary": summary,
            "parameters": parameters,
            "responses": {"default": {"description": "The cause of a failure, and the next step.", "content": problem}},
        });
        match response {
            Some((media_type, schema)) => {
                let content = json!({media_type: {"schema": schema(generator)}});
                described["responses"]["200"] = json!({"description": "The result.", "content": content});
            }
            None => described["responses"]["204"] = json!({"description": "Done."}),
        }
        if let Some(schema) = body {
            let content = json!({"application/json": {"schema": schema(generator)}});
            described["requestBody"] = json!({"required": true, "content": content});
        }
        if kind == Kind::Change {
            described["description"] = "Needs a console that was started with `--allow-changes`.".into();
        }
        let method = if kind == Kind::Get { "get" } else { "post" };
        self.paths.entry(path).or_insert_with(|| json!({}))[method] = described;
    }

    /// `prefix` is what all paths begin with.
    pub(super) fn finish(mut self, prefix: &str) -> Value {
        json!({
            "openapi": "3.1.0",
            "info": {"title": "Odradek console", "version": env!("CARGO_PKG_VERSION")},
            "servers": [{"url": prefix}],
            // A console without a login needs neither.
            "security": [{}, {"basic": []}, {"bearer": []}],
            "paths": self.paths,
            "components": {
                "schemas": self.generator.take_definitions(true),
                "securitySchemes": {
                    "basic": {"type": "http", "scheme": "basic"},
                    "bearer": {"type": "http", "scheme": "bearer"},
                },
            },
        })
    }
}

/// One parameter for each field of a struct.
fn query_parameters(schema: &Schema) -> Vec<Value> {
    let required = schema.get("required").and_then(Value::as_array);
    let parameter = |(name, field): (&String, &Value)| {
        let is_required = required.is_some_and(|names| names.iter().any(|required| required == name));
        let description = field["description"].as_str().unwrap_or_default();
        json!({"name": name, "in": "query", "required": is_required, "description": description, "schema": field})
    };
    schema.get("properties").and_then(Value::as_object).into_iter().flatten().map(parameter).collect()
}
