// SPDX-License-Identifier: Apache-2.0
//! Makes a table the union of the schemas of its records.
//!
//! A column is never removed or renamed, and its type changes only as Iceberg's "Schema Evolution" allows. So every
//! file stays readable, and every plan stays valid.

use std::collections::BTreeSet;

use odradek_registry_formats::{Shape, ShapeField, ShapeKind};
use serde::{Deserialize, Serialize};

use crate::error::{BadRecord, Error};
use crate::kafka_column::KafkaIds;
use crate::mapping::{MAPPING_PROPERTY, Mapping};
use crate::names::Names;
use crate::plan::{Decoder, Plan, Source, Target};
use crate::schema::{Field, KAFKA_COLUMN, Nested, PARTITION_FIELD, Primitive, TableSchema, Type, with_descendants};

/// The columns of primitive types on all levels of a table, including `_kafka`. Each takes some work for every
/// row, and some hundred bytes in every file.
pub const MAX_COLUMNS: usize = 1000;

/// The text of the mapping, which every version of the table's metadata repeats: 250 bytes for each column.
const MAX_MAPPING_BYTES: usize = 250 * MAX_COLUMNS;

/// The names on the way to each column of a primitive type, which a file's footer repeats for every row group.
const MAX_PATH_BYTES: usize = 250 * MAX_COLUMNS;

/// The JSON of all versions of a table's schema, which its metadata keeps. Metadata above 64 MiB can no longer be loaded.
const MAX_HISTORY_BYTES: usize = 32 << 20;

/// The highest id from which new ids are counted. Iceberg reserves the ids near `i32::MAX`.
const MAX_LAST_COLUMN_ID: i32 = 1 << 30;

/// The only column of values that are not records.
const VALUE_COLUMN: &str = "value";

/// The top-level names of the partition field, and of the metadata columns that engines add to an Iceberg table.
const RESERVED_NAMES: [&str; 8] = [
    PARTITION_FIELD,
    "_file",
    "_pos",
    "_deleted",
    "_spec_id",
    "_partition",
    "_row_id",
    "_last_updated_sequence_number",
];

/// The schema of a table, with the mapping from the fields of records to its columns.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "Stored", into = "Stored")]
pub struct Columns {
    stored: Stored,
    pub(crate) kafka_ids: KafkaIds,
    /// The versions of the schema that the table keeps.
    versions: usize,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Stored {
    schema: TableSchema,
    last_column_id: i32,
    mapping: Mapping,
}

/// The result of [`Columns::plan`].
#[derive(Debug)]
pub struct Planned {
    /// Decodes the records. If there is a wider table, the plan is only valid for that one.
    pub plan: Plan,
    /// The table that the records need, if it differs in its schema or its mapping. Its schema still has the old id.
    ///
    /// It must be committed before the plan is used, or two writers could give one id to different fields.
    pub wider: Option<Columns>,
}

impl Columns {
    /// The columns of an Iceberg table. `mapping` is its property [`MAPPING_PROPERTY`].
    ///
    /// # Errors
    /// Fails if the column `_kafka` or the mapping is damaged, or if a top-level column is required.
    pub fn new(schema: TableSchema, last_column_id: i32, mapping: Option<&str>) -> Result<Self, Error> {
        let mapping = mapping.map(serde_json::from_str).transpose().map_err(|error| {
            Error::Table(format!(
                "the table's property {MAPPING_PROPERTY} is invalid: {error}; restore it from older metadata"
            ))
        })?;
        Stored { schema, last_column_id, mapping: mapping.unwrap_or_default() }.try_into()
    }

    /// The first columns of plain files. They avoid the names `date` and `hour`, which readers take from the path.
    pub fn for_files() -> Self {
        let schema = TableSchema::initial();
        let mapping = Mapping { reserved: vec!["date".to_owned(), "hour".to_owned()], ..Mapping::default() };
        Stored { last_column_id: schema.highest_id(), schema, mapping }.try_into().expect("the initial schema is valid")
    }

    /// Notes how many versions of its schema the table keeps, which bounds further changes.
    #[must_use]
    pub fn with_versions(self, versions: usize) -> Self {
        Self { versions, ..self }
    }

    /// The table's schema.
    pub fn schema(&self) -> &TableSchema {
        &self.stored.schema
    }

    /// The highest field id that the table has ever assigned.
    pub fn last_column_id(&self) -> i32 {
        self.stored.last_column_id
    }

    /// The value of the property [`MAPPING_PROPERTY`], which must be committed together with the schema.
    pub fn mapping(&self) -> String {
        serde_json::to_string(&self.stored.mapping).expect("the keys of the mapping are numbers and strings")
    }

    /// Finds or adds a column for each field of the source. The same input always gives the same result.
    ///
    /// # Errors
    /// Fails if the table would exceed [`MAX_COLUMNS`], or if the schema is too complex. All its records are then bad.
    pub fn plan(&self, source: &Source) -> Result<Planned, BadRecord> {
        let decoder = Decoder::new(source)?;
        let shape = decoder.shape();
        let fields = match &shape.kind {
            ShapeKind::Record(fields) => &fields[..],
            _ => &[ShapeField::named(VALUE_COLUMN, shape.clone())][..],
        };
        let Stored { mut schema, last_column_id, mapping } = self.stored.clone();
        let mut binder = Binder { mapping, last_column_id, targets: vec![None; shape.size] };
        binder.bind_fields(fields, &mut schema.fields, None);
        let Binder { mapping, last_column_id, targets } = binder;
        let wider = Self { stored: Stored { schema, last_column_id, mapping }, ..*self };
        let wider = (wider != *self).then_some(wider);
        wider.iter().try_for_each(Self::check_size)?;
        Ok(Planned { plan: Plan { decoder, targets }, wider })
    }

    fn check_size(&self) -> Result<(), BadRecord> {
        let columns = self.schema().all_columns();
        let count = columns.iter().filter(|(_, column_type)| matches!(column_type, Type::Primitive(_))).count();
        let excess = if count > MAX_COLUMNS {
            format!("the table would have {count} columns, and may have {MAX_COLUMNS}")
        } else if self.mapping().len() > MAX_MAPPING_BYTES {
            format!("the names of the table's fields would take more than {MAX_MAPPING_BYTES} bytes")
        } else if self
            .schema()
            .fields
            .iter()
            .map(|field| path_bytes(&field.field_type, field.name.len()))
            .sum::<usize>()
            > MAX_PATH_BYTES
        {
            format!("the full names of the table's nested columns would take more than {MAX_PATH_BYTES} bytes")
        } else if self.versions * serde_json::json!(self.schema()).to_string().len() > MAX_HISTORY_BYTES {
            return Err(BadRecord(format!(
                "this schema needs a change of the table, whose {} earlier schemas already fill its metadata; let another \
                 program remove the unused ones, or use another topic",
                self.versions
            )));
        } else {
            return Ok(());
        };
        Err(BadRecord(format!("with this schema, {excess}; drop unused columns, or use another topic")))
    }
}

/// The length of the paths of all primitive columns within a type whose own path has `own` bytes.
fn path_bytes(column_type: &Type, own: usize) -> usize {
    match column_type {
        Type::Primitive(_) => own,
        Type::Nested(Nested::Struct { fields }) => {
            fields.iter().map(|field| path_bytes(&field.field_type, own + ".".len() + field.name.len())).sum()
        }
        Type::Nested(Nested::List { element, .. }) => path_bytes(element, own + ".list.element".len()),
        Type::Nested(Nested::Map { key, value, .. }) => {
            [key, value].into_iter().map(|part| path_bytes(part, own + ".key_value.value".len())).sum()
        }
    }
}

impl TryFrom<Stored> for Columns {
    type Error = Error;

    fn try_from(mut stored: Stored) -> Result<Self, Error> {
        if let Some(Field { name, .. }) = stored.schema.fields.iter().find(|field| field.required) {
            return Err(Error::Table(format!("the table's column {name} is required; make it optional")));
        }
        let columns = stored.schema.all_columns();
        let ids: BTreeSet<_> = columns.iter().map(|(id, _)| *id).collect();
        if ids.len() != columns.len()
            || !(stored.schema.highest_id()..=MAX_LAST_COLUMN_ID).contains(&stored.last_column_id)
        {
            return Err(Error::Table("the table's metadata has invalid field ids; restore older metadata".to_owned()));
        }
        // Another program may have dropped columns.
        stored.mapping.columns.retain(|id, _| ids.contains(id));
        Ok(Self { kafka_ids: KafkaIds::find(&stored.schema)?, stored, versions: 1 })
    }
}

impl From<Columns> for Stored {
    fn from(columns: Columns) -> Self {
        columns.stored
    }
}

/// Binds each shape of one source to a column, and widens the table where necessary.
struct Binder {
    mapping: Mapping,
    last_column_id: i32,
    targets: Vec<Option<Target>>,
}

impl Binder {
    fn next_id(&mut self) -> i32 {
        self.last_column_id += 1;
        self.last_column_id
    }

    /// `parent` is the shape of the struct that contains `columns`, or `None` at the top level.
    fn bind_fields(&mut self, fields: &[ShapeField], columns: &mut Vec<Field>, parent: Option<usize>) {
        let is_ours = |column: &Field| parent.is_none() && column.name == KAFKA_COLUMN;
        let assigned = self
            .mapping
            .assign(fields, columns, |field, column| !is_ours(column) && fits(&field.shape, &column.field_type));
        let reserved = RESERVED_NAMES.into_iter().chain(self.mapping.reserved.iter().map(String::as_str));
        let taken = columns.iter().map(|column| column.name.as_str()).chain(reserved.filter(|_| parent.is_none()));
        let mut names = Names::new(taken, fields.iter().map(|field| field.name.as_str()));
        for (field, position) in fields.iter().zip(assigned) {
            let position = if let Some(position) = position {
                self.mapping.extend(&columns[position], field);
                position
            } else {
                let has_other_type = columns.iter().any(|column| {
                    self.mapping.has_name(column, &field.name)
                        && !is_ours(column)
                        && !fits(&field.shape, &column.field_type)
                });
                let (id, field_type) = (self.next_id(), self.new_type(&field.shape));
                let name = names.choose(&field.name, has_other_type.then(|| type_name(&field_type)));
                self.mapping.add(id, field);
                columns.push(Field::optional(id, &name, field_type));
                columns.len() - 1
            };
            let column = &mut columns[position];
            self.bind(&field.shape, column.id, parent, &mut column.field_type);
        }
    }

    /// The shape must fit the type.
    fn bind(&mut self, shape: &Shape, column: i32, parent: Option<usize>, column_type: &mut Type) {
        match (&shape.kind, &mut *column_type) {
            (ShapeKind::Record(fields), Type::Nested(Nested::Struct { fields: columns })) => {
                self.bind_fields(fields, columns, Some(shape.id));
            }
            (ShapeKind::List(item), Type::Nested(Nested::List { element_id, element, .. })) => {
                self.bind(item, *element_id, Some(shape.id), element);
            }
            (ShapeKind::Map(keys, values), Type::Nested(Nested::Map { key_id, key, value_id, value, .. })) => {
                self.bind(keys, *key_id, Some(shape.id), key);
                self.bind(values, *value_id, Some(shape.id), value);
            }
            (_, Type::Primitive(current)) => {
                if let Some(needed) = primitive(shape).filter(|needed| current.promotes_to(needed)) {
                    *current = needed;
                }
            }
            _ => unreachable!("the shape fits the type"),
        }
        let width = with_descendants(vec![(column, column_type)]).len() - 1;
        self.targets[shape.id] = Some(Target { column, parent, width });
    }

    /// The type of a new column. Its structs are empty until their fields are bound.
    fn new_type(&mut self, shape: &Shape) -> Type {
        Type::Nested(match &shape.kind {
            ShapeKind::Record(_) => Nested::Struct { fields: Vec::new() },
            ShapeKind::List(item) => Nested::List {
                element_id: self.next_id(),
                element: Box::new(self.new_type(item)),
                element_required: false,
            },
            ShapeKind::Map(key, value) => Nested::Map {
                key_id: self.next_id(),
                key: Box::new(self.new_type(key)),
                value_id: self.next_id(),
                value: Box::new(self.new_type(value)),
                value_required: false,
            },
            _ => return Type::Primitive(primitive(shape).expect("all other shapes are primitive")),
        })
    }
}

/// Whether a column can hold the values of a shape, possibly after promotions and with more fields.
fn fits(shape: &Shape, column_type: &Type) -> bool {
    match (&shape.kind, column_type) {
        _ if column_type.forbids_null_parts() => false,
        (ShapeKind::Record(_), Type::Nested(Nested::Struct { .. })) => true,
        (ShapeKind::List(item), Type::Nested(Nested::List { element, .. })) => fits(item, element),
        // Iceberg forbids every change of a map's keys.
        (ShapeKind::Map(keys, values), Type::Nested(Nested::Map { key, value, .. })) => {
            primitive(keys).is_some_and(|keys| **key == Type::Primitive(keys)) && fits(values, value)
        }
        (_, Type::Primitive(current)) => primitive(shape)
            .is_some_and(|needed| needed == *current || needed.promotes_to(current) || current.promotes_to(&needed)),
        _ => false,
    }
}

fn primitive(shape: &Shape) -> Option<Primitive> {
    Some(match shape.kind {
        ShapeKind::Boolean => Primitive::Boolean,
        ShapeKind::Int => Primitive::Int,
        ShapeKind::Long => Primitive::Long,
        ShapeKind::Float => Primitive::Float,
        ShapeKind::Double => Primitive::Double,
        ShapeKind::Decimal { precision, scale } => Primitive::Decimal { precision, scale },
        ShapeKind::Date => Primitive::Date,
        ShapeKind::Timestamp { is_utc: true, .. } => Primitive::Timestamptz,
        ShapeKind::Timestamp { is_utc: false, .. } => Primitive::Timestamp,
        ShapeKind::String | ShapeKind::Json => Primitive::String,
        ShapeKind::Bytes => Primitive::Binary,
        ShapeKind::Record(_) | ShapeKind::List(_) | ShapeKind::Map(..) => return None,
    })
}

fn type_name(column_type: &Type) -> &str {
    match column_type {
        Type::Primitive(primitive) => primitive.name(),
        Type::Nested(Nested::Struct { .. }) => "struct",
        Type::Nested(Nested::List { .. }) => "list",
        Type::Nested(Nested::Map { .. }) => "map",
    }
}
