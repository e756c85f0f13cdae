// SPDX-License-Identifier: Apache-2.0
//! The syntax tree of one `.proto` file. Names are as they were written; comments are dropped.

use std::collections::HashMap;

use super::scalar::Scalar;

#[derive(Clone, Default)]
pub(super) struct File {
    /// A file without the statement is proto2, or was converted from an edition.
    pub(super) syntax: Option<Syntax>,
    pub(super) package: String,
    pub(super) imports: Vec<Import>,
    /// The options, messages, enums and extensions of the file itself.
    pub(super) root: Message,
    pub(super) services: Vec<Service>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Syntax {
    Proto2,
    Proto3,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Import {
    pub(super) is_public: bool,
    pub(super) path: String,
}

#[derive(Clone, Default)]
pub(super) struct Message {
    pub(super) name: String,
    /// Also the members of oneofs.
    pub(super) fields: Vec<Field>,
    pub(super) oneofs: Vec<Oneof>,
    /// The messages that are declared with the word `message`. Their order gives the message indexes of records.
    pub(super) messages: Vec<Message>,
    pub(super) enums: Vec<Enum>,
    pub(super) extends: Vec<Extend>,
    pub(super) reserved: Vec<Ranges>,
    pub(super) extension_ranges: Vec<Ranges>,
    pub(super) options: Vec<Setting>,
}

#[derive(Clone)]
pub(super) struct Field {
    pub(super) label: Option<Label>,
    pub(super) declared: Declared,
    pub(super) name: String,
    pub(super) number: u32,
    /// An index of [`Message::oneofs`].
    pub(super) oneof: Option<usize>,
    /// Also `default` and `json_name`.
    pub(super) options: Vec<Setting>,
}

/// A label, with its number in `FieldDescriptorProto.Label`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Label {
    Optional = 1,
    Required = 2,
    Repeated = 3,
}

/// The type that a field declares.
#[derive(Clone)]
pub(super) enum Declared {
    Scalar(Scalar),
    Named(String),
    /// The entry, whose two fields are the key and the value.
    Map(Box<Message>),
    Group(Box<Message>),
}

#[derive(Clone)]
pub(super) struct Oneof {
    pub(super) name: String,
    pub(super) options: Vec<Setting>,
}

#[derive(Clone)]
pub(super) struct Extend {
    pub(super) extendee: String,
    pub(super) fields: Vec<Field>,
}

/// One statement `reserved` or `extensions`.
#[derive(Clone, Default)]
pub(super) struct Ranges {
    /// The first and the last number of each range.
    pub(super) numbers: Vec<(i32, i32)>,
    pub(super) names: Vec<String>,
    pub(super) options: Vec<Setting>,
}

#[derive(Clone, Default)]
pub(super) struct Enum {
    pub(super) name: String,
    pub(super) values: Vec<EnumValue>,
    pub(super) reserved: Vec<Ranges>,
    pub(super) options: Vec<Setting>,
}

#[derive(Clone)]
pub(super) struct EnumValue {
    pub(super) name: String,
    pub(super) number: i32,
    pub(super) options: Vec<Setting>,
}

#[derive(Clone, Default)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) methods: Vec<Method>,
    pub(super) options: Vec<Setting>,
}

#[derive(Clone)]
pub(super) struct Method {
    pub(super) name: String,
    /// The request and the response: whether it is a stream, and its type.
    pub(super) messages: [(bool, String); 2],
    pub(super) options: Vec<Setting>,
}

/// An option with its value.
#[derive(Clone)]
pub(super) struct Setting {
    /// At least one part; that of an extension is in parentheses.
    pub(super) path: Vec<String>,
    pub(super) value: Constant,
}

/// A value in Protobuf's text format.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Constant {
    /// A number, a boolean, or the name of an enum value.
    Word(String),
    Text(Vec<u8>),
    List(Vec<Constant>),
    /// The name of an extension is in brackets.
    Message(Vec<(String, Constant)>),
}

impl File {
    pub(super) fn is_proto3(&self) -> bool {
        self.syntax == Some(Syntax::Proto3)
    }
}

impl Message {
    /// The declared messages, and then those of maps and groups.
    pub(super) fn nested(&self) -> impl Iterator<Item = &Self> {
        let fields = self.fields.iter().chain(self.extends.iter().flat_map(|extend| &extend.fields));
        self.messages.iter().chain(fields.filter_map(|field| match &field.declared {
            Declared::Map(message) | Declared::Group(message) => Some(&**message),
            _ => None,
        }))
    }

    /// Whether the message has the option and the fields of a map entry. Confluent's Java client writes entries out.
    pub(super) fn is_map_entry(&self) -> bool {
        let [key, value] = self.fields.as_slice() else { return false };
        flag(&self.options, "map_entry") == Some(true)
            && (key.number, key.name.as_str(), value.number, value.name.as_str()) == (1, "key", 2, "value")
            && matches!(key.declared, Declared::Scalar(scalar) if scalar.can_be_map_key())
            && value.label != Some(Label::Repeated)
            && self.nested().next().is_none()
            && self.enums.is_empty()
            && self.extends.is_empty()
    }
}

impl Field {
    pub(super) fn is_repeated(&self) -> bool {
        self.label == Some(Label::Repeated) || matches!(self.declared, Declared::Map(_))
    }
}

impl Declared {
    /// The name of the scalar, the named type, the map's entry or the group.
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Scalar(scalar) => scalar.name(),
            Self::Named(name) => name,
            Self::Map(message) | Self::Group(message) => &message.name,
        }
    }
}

impl Setting {
    pub(super) fn new(name: &str, value: Constant) -> Self {
        Self { path: vec![name.to_owned()], value }
    }

    /// The value for the first part of the path: `a.b = 1` gives `{ b: 1 }`.
    pub(super) fn whole_value(&self) -> Constant {
        let wrap = |value, name: &String| Constant::Message(vec![(name.replace('(', "[").replace(')', "]"), value)]);
        self.path[1..].iter().rev().fold(self.value.clone(), wrap)
    }
}

impl Constant {
    /// The levels of lists and messages.
    pub(super) fn depth(&self) -> usize {
        match self {
            Self::Word(_) | Self::Text(_) => 0,
            Self::List(items) => 1 + items.iter().map(Self::depth).max().unwrap_or(0),
            Self::Message(members) => 1 + members.iter().map(|(_, value)| value.depth()).max().unwrap_or(0),
        }
    }

    /// Turns `{ a: 1, b: 2, a: 3 }` into `{ a: [1, 3], b: 2 }`, as Confluent's registry does.
    /// This can double the depth.
    pub(super) fn merge_repeated_keys(&mut self) {
        if let Self::List(items) = self {
            items.iter_mut().for_each(Self::merge_repeated_keys);
        }
        let Self::Message(members) = self else { return };
        let mut positions: HashMap<String, usize> = HashMap::new();
        for (name, mut value) in std::mem::take(members) {
            value.merge_repeated_keys();
            let position = *positions.entry(name.clone()).or_insert(members.len());
            if let Some((_, earlier)) = members.get_mut(position) {
                let mut items = std::mem::replace(earlier, Self::List(Vec::new())).into_items();
                items.extend(value.into_items());
                *earlier = Self::List(items);
            } else {
                members.push((name, value));
            }
        }
    }

    /// The items of a list. Any other value is a single item.
    pub(super) fn into_items(self) -> Vec<Self> {
        if let Self::List(items) = self { items } else { vec![self] }
    }
}

pub(super) fn setting<'a>(options: &'a [Setting], name: &str) -> Option<&'a Constant> {
    options.iter().find(|setting| setting.path == [name]).map(|setting| &setting.value)
}

pub(super) fn flag(options: &[Setting], name: &str) -> Option<bool> {
    if let Constant::Word(word) = setting(options, name)? { word.parse().ok() } else { None }
}

/// `name` in a package or message.
pub(super) fn qualify(scope: &str, name: &str) -> String {
    if scope.is_empty() { name.to_owned() } else { [scope, name].join(".") }
}

/// The default JSON name of a field: `order_id` gives `orderId`.
pub(super) fn camel_case(name: &str) -> String {
    let mut result = String::with_capacity(name.len());
    let mut follows_underscore = false;
    for character in name.chars() {
        if character != '_' {
            result.push(if follows_underscore { character.to_ascii_uppercase() } else { character });
        }
        follows_underscore = character == '_';
    }
    result
}

/// The name that protoc gives the entry of a map field.
pub(super) fn entry_name(field: &str) -> String {
    camel_case(&format!("_{field}Entry"))
}
