// SPDX-License-Identifier: Apache-2.0
//! The OpenAPI 3.1 document. Its schemas are JSON Schema 2020-12, which schemars derives from the types.
use axum::http::Method;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

/// Returns the schema of a type, and adds the types that it refers to to the generator.
type SchemaOf = fn(&mut SchemaGenerator) -> Schema;

/// A body: its media type, unless it is that of the API, and its schema.
type Content = (Option<&'static str>, SchemaOf);

const ANY_BYTES: SchemaOf = |_| Schema::default();

fn contents(media_types: &[&'static str], schema: SchemaOf) -> Vec<Content> {
    let named = media_types.iter().map(|media_type| (Some(*media_type), schema));
    named.chain(media_types.is_empty().then_some((None, schema))).collect()
}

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
    /// Names and descriptions.
    headers: Vec<(&'static str, &'static str)>,
    bodies: Vec<Content>,
    requires_body: bool,
    responses: Vec<(u16, Vec<Content>)>,
    api: Option<Api>,
}

impl Operation {
    fn new(method: Method, path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self {
            method,
            path,
            id,
            summary,
            description: None,
            query: Vec::new(),
            headers: Vec::new(),
            bodies: Vec::new(),
            requires_body: true,
            responses: Vec::new(),
            api: None,
        }
    }

    /// With its parameters in braces.
    pub fn path(&self) -> &'static str {
        self.path
    }

    /// Takes the media types and the errors from `api`, for a table with several APIs.
    pub fn of_api(self, api: Api) -> Self {
        Self { api: Some(api), ..self }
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

    /// Changes a part, by PATCH.
    pub fn patch(path: &'static str, id: &'static str, summary: &'static str) -> Self {
        Self::new(Method::PATCH, path, id, summary)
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

    /// The names of the parameters that [`Self::query`] has declared.
    pub fn query_names(&self) -> Vec<String> {
        let mut generator = SchemaGenerator::default();
        let parameters = self.query.iter().flat_map(|schema| query_parameters(&schema(&mut generator)));
        parameters.filter_map(|parameter| parameter["name"].as_str().map(str::to_owned)).collect()
    }

    /// The request has this JSON.
    pub fn body<T: JsonSchema>(self) -> Self {
        self.accepts::<T>(&[])
    }

    /// The request may have this JSON, with one of these media types. None stands for that of the API.
    pub fn accepts<T: JsonSchema>(mut self, media_types: &[&'static str]) -> Self {
        self.bodies.extend(contents(media_types, SchemaGenerator::subschema_for::<T>));
        self
    }

    /// The request may have any bytes, with one of these media types.
    pub fn accepts_bytes(mut self, media_types: &[&'static str]) -> Self {
        self.bodies.extend(contents(media_types, |_| schemars::json_schema!({"type": "string", "format": "binary"})));
        self
    }

    /// The request needs no body.
    pub fn optional_body(self) -> Self {
        Self { requires_body: false, ..self }
    }

    /// The request may have this header.
    pub fn header(mut self, name: &'static str, description: &'static str) -> Self {
        self.headers.push((name, description));
        self
    }

    /// A response has this JSON, with one of these media types. None stands for that of the API.
    pub fn responds<T: JsonSchema>(mut self, status: u16, media_types: &[&'static str]) -> Self {
        self.responses.push((status, contents(media_types, SchemaGenerator::subschema_for::<T>)));
        self
    }

    /// A response has any bytes, with one of these media types.
    pub fn responds_bytes(mut self, status: u16, media_types: &[&'static str]) -> Self {
        self.responses.push((status, contents(media_types, ANY_BYTES)));
        self
    }

    /// A response has no body.
    pub fn responds_empty(mut self, status: u16) -> Self {
        self.responses.push((status, Vec::new()));
        self
    }

    /// The response has this JSON. Without a response, the status is 204.
    pub fn returns<T: JsonSchema>(self) -> Self {
        self.responds::<T>(200, &[])
    }

    /// The response is a stream with this JSON on each line.
    pub fn streams<T: JsonSchema>(self) -> Self {
        self.responds::<T>(200, &["application/x-ndjson"])
    }

    /// The response has bytes of any kind.
    pub fn downloads(self) -> Self {
        self.responds_bytes(200, &["application/octet-stream"])
    }
}

/// The document so far.
pub(super) struct Document {
    api: Api,
    generator: SchemaGenerator,
    paths: Map<String, Value>,
}

impl Document {
    pub(super) fn new(api: Api) -> Self {
        let settings = SchemaSettings::draft2020_12().with(|it| it.definitions_path = "/components/schemas".into());
        Self { api, generator: settings.into_generator(), paths: Map::new() }
    }

    pub(super) fn add(&mut self, operation: Operation) {
        let Operation { method, path, id, summary, description, query, headers, bodies, mut responses, .. } = operation;
        let (api, generator) = (operation.api.unwrap_or(self.api), &mut self.generator);
        let in_path = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
        let mut parameters: Vec<Value> = in_path
            .map(|name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}))
            .collect();
        for schema in query {
            parameters.extend(query_parameters(&schema(generator)));
        }
        for (name, text) in headers {
            parameters.push(json!({"name": name, "in": "header", "description": text, "schema": {"type": "string"}}));
        }
        let problem = json!({api.error_media_type: {"schema": (api.error)(generator)}});
        let mut described = json!({
            "operationId": id,
            "summary": summary,
            "parameters": parameters,
            "responses": {"default": {"description": "The cause of a failure, and the next step.", "content": problem}},
        });
        let mut add_contents = |parent: &mut Value, contents: Vec<Content>| {
            for (media_type, schema) in contents {
                let (slot, schema) =
                    (&mut parent["content"][media_type.unwrap_or(api.media_type)]["schema"], schema(generator));
                *slot = if slot.is_null() { schema.into() } else { json!({"anyOf": [slot.take(), schema]}) };
            }
        };
        if responses.is_empty() {
            responses.push((204, Vec::new()));
        }
        let failure = described["responses"]["default"].clone();
        for (status, contents) in responses {
            let response = &mut described["responses"][status.to_string()];
            if response.is_null() {
                let text = if contents.is_empty() { "Done." } else { "The result." };
                // A check before the handler can fail with the same status.
                *response = if status >= 400 { failure.clone() } else { json!({"description": text}) };
            }
            add_contents(response, contents);
        }
        if !bodies.is_empty() {
            described["requestBody"]["required"] = operation.requires_body.into();
            add_contents(&mut described["requestBody"], bodies);
        }
        if let Some(description) = description {
            described["description"] = description.into();
        }
        let method = method.as_str().to_ascii_lowercase();
        self.paths.entry(path).or_insert_with(|| json!({}))[method] = described;
    }

    pub(super) fn finish(mut self, base_path: &str) -> Value {
        let prefix = format!("{base_path}{}", self.api.prefix);
        let prefix = if prefix.is_empty() { "/" } else { &prefix };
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
