// SPDX-License-Identifier: Apache-2.0
//! The parameters and bodies of the API, for the OpenAPI document. Requests may have further fields.

use std::borrow::Cow;

use schemars::{JsonSchema, SchemaGenerator, json_schema};
use serde_json::{Map, Value, json};

/// Name, JSON type and description.
type Field = (&'static str, &'static str, &'static str);

fn object(groups: &[&[Field]]) -> schemars::Schema {
    let property = |(name, kind, text): Field| (name.to_owned(), json!({"type": kind, "description": text}));
    let properties: Map<String, Value> = groups.concat().into_iter().map(property).collect();
    json_schema!({"type": "object", "properties": properties})
}

/// Declares types that only have a JSON Schema.
macro_rules! shapes {
    ($($name:ident = $schema:expr;)*) => {$(
        pub(super) enum $name {}

        impl JsonSchema for $name {
            fn schema_name() -> Cow<'static, str> {
                stringify!($name).into()
            }

            fn json_schema(_: &mut SchemaGenerator) -> schemars::Schema {
                $schema
            }
        }
    )*};
}

const SCHEMA: &[Field] = &[
    ("schema", "string", "The schema text. For Protobuf, this may also be a descriptor in base64."),
    ("schemaType", "string", "AVRO (the default), JSON, PROTOBUF or XSD."),
    ("references", "array", "The schemas that it uses, as objects with name, subject and version."),
    ("metadata", "object", "Tags and properties."),
    ("ruleSet", "object", "Rules that clients run."),
];
const SETTINGS: &[Field] = &[
    ("normalize", "boolean", "Normalise all schemas."),
    ("alias", "string", "The subject that this one stands for."),
    ("validateNewSchemas", "boolean", "Reject invalid Avro defaults and names. The default is true."),
    ("validateFields", "boolean", "Reject reserved fields and missing imports."),
    ("compatibilityGroup", "string", "Compare only versions with the same value of this metadata property."),
    ("defaultMetadata", "object", "Metadata for new versions, unless they override it."),
    ("overrideMetadata", "object", "Metadata that overrides the metadata of new versions."),
    ("defaultRuleSet", "object", "Rules for new versions, unless they override them."),
    ("overrideRuleSet", "object", "Rules that override the rules of new versions."),
];
const ID: Field = ("id", "integer", "The schema id used in records. A request sets it only in IMPORT mode.");
const SUBJECT: Field = ("subject", "string", "The subject, with `:.CONTEXT:` outside of the default context.");
const VERSION: Field = ("version", "integer", "The version number, starting at 1 in each subject.");
const TAGS: &str = "Objects with `schemaEntity` (`entityPath` and `entityType`) and `tags`.";
const LEVELS: &str = "NONE; or BACKWARD, FORWARD or FULL, each also with _TRANSITIVE.";

shapes! {
    ContextPrefix = object(&[&[("contextPrefix", "string", "Context name prefix, with the leading dot.")]]);
    Deleted = object(&[&[
        ("deleted", "boolean", "Include soft-deleted versions."),
        ("deletedOnly", "boolean", "Only soft-deleted versions."),
    ]]);
    Details = object(&[&[
        ("findTags", "string", "Add `schemaTags` with the uses of this tag, or of all for `*`. May be repeated."),
        ("referenceFormat", "string", "`qualified` adds the context to the subjects of references."),
    ]]);
    Force = object(&[&[("force", "boolean", "Allow IMPORT mode even if schemas exist.")]]);
    Incompatible = object(&[&[("force", "boolean", "Register the schema even if it is incompatible.")]]);
    Inherit = object(&[&[("defaultToGlobal", "boolean", "Return the inherited value instead of 404.")]]);
    MaxId = object(&[&[("fetchMaxId", "boolean", "Add `maxId`, the highest id of the context.")]]);
    Negative = object(&[&[("deletedAsNegative", "boolean", "Include soft-deleted versions as negative numbers.")]]);
    Normalize = object(&[&[("normalize", "boolean", "Sort the parts of the schema whose order has no meaning.")]]);
    Page = object(&[&[("offset", "integer", "Items to skip."), ("limit", "integer", "Items to return.")]]);
    Permanent = object(&[&[("permanent", "boolean", "Remove versions that are soft-deleted.")]]);
    Prefix = object(&[&[("subjectPrefix", "string", "Subject name prefix; `:*:` matches any context.")]]);
    Properties = object(&[&[("key", "string", "May be repeated."), ("value", "string", "One for each key.")]]);
    Recursive = object(&[&[("recursive", "boolean", "For a context, also reset the modes of its subjects.")]]);
    Selection = object(&[&[
        ("aliases", "boolean", "Include the targets of the aliases with the prefix, and name these in `aliases`."),
        ("latestOnly", "boolean", "Only the latest version of each subject."),
        ("ruleType", "string", "Only versions with a rule of this type."),
    ]]);
    SubjectHint = object(&[&[("subject", "string", "A subject with this id; it selects the context.")]]);
    TextFormat = object(&[&[("format", "string", "Protobuf: `serialized` or `ignore_extensions`. Avro: `resolved`.")]]);
    Verbose = object(&[&[("verbose", "boolean", "Return the incompatibilities.")]]);

    Config = object(&[&[("compatibilityLevel", "string", LEVELS)], SETTINGS]);
    ContextId = object(&[&[("context", "string", "The context, with its leading dot."), ID]]);
    Edit = object(&[&[
        ("newVersion", "integer", "Fail unless the new version gets this number."),
        ("tagsToAdd", "array", TAGS),
        ("tagsToRemove", "array", TAGS),
        ("metadata", "object", "Replaces the metadata."),
        ("ruleSet", "object", "Replaces all rules."),
        ("rulesToMerge", "object", "A rule set to add to the rules of the latest version."),
        ("rulesToRemove", "array", "The names of rules to remove."),
    ]]);
    Error = object(&[&[("error_code", "integer", "Such as 40401."), ("message", "string", "The cause.")]]);
    Mode = object(&[&[("mode", "string", "READWRITE, READONLY, READONLY_OVERRIDE, IMPORT or FORWARD.")]]);
    NewConfig = object(&[&[("compatibility", "string", LEVELS)], SETTINGS]);
    NewSchema = object(&[SCHEMA, &[
        ID,
        VERSION,
        ("schemaTagsToAdd", "array", TAGS),
        ("schemaTagsToRemove", "array", TAGS),
        ("propagateSchemaTags", "boolean", "Add the tags of the latest version."),
    ]]);
    Object = object(&[]);
    Registered = object(&[&[ID]]);
    Schema = object(&[SCHEMA]);
    SubjectVersion = object(&[&[SUBJECT, VERSION]]);
    Text = json_schema!({"description": "The text of the schema, without quotes."});
    Verdict = object(&[&[("is_compatible", "boolean", "The result."), ("messages", "array", "With `verbose`.")]]);
    Version = object(&[SCHEMA, &[SUBJECT, VERSION, ID]]);
}
