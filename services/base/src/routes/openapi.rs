// SPDX-License-Identifier: Apache-2.0
//! The OpenAPI 3.1 document. Its schemas are JSON Schema 2020-12, which schemars derives from the types.
use axum::http::Method;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// Returns the schema of a type, and adds the types that it refers to to the generator.
type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// What all operations of an API have in common.
#[derive(Clone, Copy, Debug)]
pub struct Api {
    /// The title of the document.
    pub title: &'static str,
    /// What all paths begin with, without a slash at the end. May be empty.
    pub prefix: &'static str,
    /// The media type of JSON in requests and responses.
    pub media_type: &'static str,
    /// The media type of errors.
    pub error_media_type: &'static str,
    /// The schema of errors: `SchemaGenerator::subschema_for::<T>`.
    pub error: SchemaOf,
}

/// The description of an operation: `Operation::get("/topics", "listTopics", "Lists the topics.").returns::<Topics>()`.
#[derive(Debug)]
#[must_use]
pub struct Operation {
    pub(super) method: Method,
    /// Without the prefix of the API. Its parameters are described as text.
    pub(super) path: &'static str,
    id: &'static str,
    summary: &'static str,
    description: Option<&'static str>,
    query: Vec<SchemaOf>,
    body: Option<SchemaOf>,
    /// The media type, unless it is that of the API, and the schema.
    response: Option<(Option<&'static str>, SchemaOf)>,
}

impl Operation {
    fn new(method: Method, path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self { method, path, id, summary, description: None, query: Vec::new(), body: None, response: None }
    }

    /// Reads, by GET.
    pub fn get(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new(Method::GET, path, id, summary)
    }

    /// Has a body, by POST.
    pub fn post(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new(Method::POST, path, id, summary)
    }

    /// Replaces, by PUT.
    pub fn put(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new(Method::PUT, path, id, summary)
    }

    /// Deletes, by DELETE.
    pub fn delete(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new(Method::DELETE, path, id, summary)
    }

    /// Text that follows the summary, in Markdown.
    pub fn description(self, description: &'static str) -> Self {
        Self { description: Some(description), ..self }
    }

    /// The fields of this struct are parameters of the query.
    pub fn query<T: JsonSchema>(mut self) -> Self {
        self.query.push(T::json_schema);
        self
    }

    /// The request has this JSON.
    pub fn body<T: JsonSchema>(self) -> Self {
        Self { body: Some(SchemaGenerator::subschema_for::<T>), ..self }
    }

    /// The response has this JSON. Without a response, the status is 204.
    pub fn returns<T: JsonSchema>(self) -> Self {
        Self { response: Some((None, SchemaGenerator::subschema_for::<T>)), ..self }
    }

    /// The response is a stream with this JSON on each line.
    pub fn streams<T: JsonSchema>(self) -> Self {
        Self { response: Some((Some("application/x-ndjson"), SchemaGenerator::subschema_for::<T>)), ..self }
    }

    /// The response has bytes of any kind.
    pub fn downloads(self) -> Self {
        Self { response: Some((Some("application/octet-stream"), |_| Schema::default())), ..self }
    }
}

/// The document so far.
pub(super) struct Document {
    pub(super) api: Api,
    generator: SchemaGenerator,
    paths: Map<String, Value>,
}

impl Document {
    pub(super) fn new(api: Api) -> Self {
        let settings = SchemaSettings::draft2020_12().with(|it| it.definitions_path = "/components/schemas".into());
        Self { api, generator: settings.into_generator(), paths: Map::new() }
    }

    pub(super) fn add(&mut self, operation: Operation) {
        let Operation { method, path, id, summary, description, query, body, response } = operation;
        let (api, generator) = (self.api, &mut self.generator);
        let in_path = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let mut parameters: Vec<Value> = in_path
            .map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}))
            .collect();
        for schema in query {
            parameters.extend(query_parameters(&schema(generator)));
        }
        let problem = json!({api.error_media_type: {"schema": (api.error)(generator)}});
        let mut described = json!({
            "operationId": id,
            "summary": summary,
            "parameters": parameters,
            "responses": {"default": {"description": "The cause of a failure, and the next step.", "content": problem}},
        });
        match response {
            Some((media_type, schema)) => {
                let content = json!({media_type.unwrap_or(api.media_type): {"schema": schema(generator)}});
                described["responses"]["200"] = json!({"description": "The result.", "content": content});
            }
            None => described["responses"]["204"] = json!({"description": "Done."}),
        }
        if let Some(schema) = body {
            let content = json!({api.media_type: {"schema": schema(generator)}});
            described["requestBody"] = json!({"required": true, "content": content});
        }
        if let Some(description) = description {
            described["description"] = description.into();
        }
        let method = method.as_str().to_ascii_lowercase();
        self.paths.entry(path).or_insert_with(|| json!({}))[method] = described;
    }

    pub(super) fn finish(mut self) -> Value {
        let prefix = if self.api.prefix.is_empty() { "/" } else { self.api.prefix };
        json!({
            "openapi": "3.1.0",
            "info": {"title": self.api.title, "version": env!("CARGO_PKG_VERSION")},
            "servers": [{"url": prefix}],
            // A service without a login needs neither.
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
