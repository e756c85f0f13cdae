// SPDX-License-Identifier: Apache-2.0
//! Random pairs of similar Avro schemas. Both come from one seed, and a few choices of the second one differ.

use odradek_harness::Random;

/// A schema that all others may refer to.
pub(super) const DEPENDENCY: &str = r#"{"type":"record","name":"n.Shared","fields":[{"name":"a","type":"int"}]}"#;

const PRIMITIVES: [&str; 8] = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

const LOGICAL_TYPES: [&str; 5] = [
    r#"{"scale":3,"type":"bytes","precision":38,"logicalType":"decimal","connect.version":1}"#,
    r#"{"type":"bytes","logicalType":"decimal","precision":38,"scale":0,"q":1}"#,
    r#"{"type":"long","a":1,"logicalType":"timestamp-millis"}"#,
    r#"{"type":"int","logicalType":"uuid","a":1}"#,
    r#"{"type":"string","avro.java.string":"String"}"#,
];

const ATTRIBUTES: [&str; 8] = [
    r#""doc":"K\u00e4fer \"🧵\"\n\u001f\/""#,
    r#""doc":"""#,
    r#""doc":7"#,
    r#""z":{"y":[1,null,true],"x":{}}, "b":"text""#,
    r#""numbers":[1.50,1e2,-0,-0.0,1e7,1.25e-4,0.001,9007199254740993]"#,
    r#""twice":1,"other":2,"twice":3"#,
    "/* a comment */ \"c\" : null // another one\n",
    r#""logicalType":"unknown""#,
];

/// Most of them make most schemas invalid.
const FAULTS: [&str; 10] = [
    r#""name":"a-b""#,
    r#""name":"1a""#,
    r#""name":"int""#,
    r#""type":"Missing""#,
    r#""aliases":"a""#,
    r#""order":"up""#,
    r#""size":-1"#,
    r#""symbols":["A","A"]"#,
    r#""default":"Z""#,
    r#""fields":{}"#,
];

pub(super) struct Pair {
    pub old: String,
    pub new: String,
    /// Confluent's normalisation damages invalid defaults, and types without a namespace within a namespace.
    pub is_normalizable: bool,
}

pub(super) fn generate(seed: u64) -> Pair {
    let is_normalizable = seed.is_multiple_of(2);
    let [old, new] = [None, Some(Random::new(!seed))].map(|changes| {
        let mut generator = Generator { changes, is_normalizable, defined: vec!["n.Shared".to_owned()] };
        generator.make_type(seed, "", 0, false).text
    });
    Pair { old, new, is_normalizable }
}

struct Type {
    text: String,
    /// Unique within a union.
    name: String,
    /// A valid default.
    default: Option<String>,
}

impl Type {
    fn new(text: String, name: &str, default: Option<&str>) -> Self {
        Self { text, name: name.to_owned(), default: default.map(str::to_owned) }
    }
}

/// Each type and field has its own seed, so that a changed choice leaves its siblings as they are.
struct Generator {
    changes: Option<Random>,
    is_normalizable: bool,
    defined: Vec<String>,
}

impl Generator {
    fn choose(&mut self, random: &mut Random, count: usize) -> usize {
        let shared = random.next_u64();
        let changed =
            self.changes.as_mut().and_then(|changes| (changes.between(0, 14) == 0).then(|| changes.next_u64()));
        (changed.unwrap_or(shared) % count as u64) as usize
    }

    fn pick<'a>(&mut self, random: &mut Random, options: &[&'a str]) -> &'a str {
        options[self.choose(random, options.len())]
    }

    /// An object with these members in any order, and sometimes with further ones.
    fn make_object(&mut self, random: &mut Random, members: &[&str]) -> String {
        let mut members = members.to_vec();
        members.extend(ATTRIBUTES.get(self.choose(random, 3 * ATTRIBUTES.len())));
        members.retain(|member| !member.is_empty());
        let first = self.choose(random, members.len());
        members.rotate_left(first);
        members.extend(FAULTS.get(self.choose(random, 100 * FAULTS.len())).filter(|_| !self.is_normalizable));
        format!("{{{}}}", members.join(", "))
    }

    fn make_type(&mut self, seed: u64, namespace: &str, depth: usize, is_branch: bool) -> Type {
        let random = &mut Random::new(seed);
        let kinds =
            ["primitive", "primitive", "logical", "reference", "enum", "fixed", "array", "map", "union", "union"];
        // All further choices are records.
        let choices = [40, 13, 12, 12, 6][depth];
        match *kinds.get(self.choose(random, choices)).unwrap_or(&"record") {
            "logical" => {
                let text = self.pick(random, &LOGICAL_TYPES);
                Type::new(text.to_owned(), PRIMITIVES.iter().find(|name| text.contains(**name)).unwrap_or(&""), None)
            }
            "reference" => {
                let index = self.choose(random, self.defined.len());
                let name = self.defined[index].clone();
                let short = name.strip_prefix(&format!("{namespace}.")).filter(|short| !short.contains('.'));
                Type::new(format!("\"{}\"", self.pick(random, &[&name, short.unwrap_or(&name)])), &name, None)
            }
            kind @ ("array" | "map") => {
                let (key, default) = if kind == "map" { ("values", "{}") } else { ("items", "[]") };
                let inner = self.make_type(random.next_u64(), namespace, depth + 1, false).text;
                let text = self.make_object(random, &[&format!(r#""type":"{kind}""#), &format!(r#""{key}":{inner}"#)]);
                Type::new(text, kind, Some(default))
            }
            "union" if !is_branch => self.make_union(random, namespace, depth),
            kind @ ("enum" | "fixed" | "record") => self.make_named(random, kind, namespace, depth),
            _ => {
                let index = self.choose(random, PRIMITIVES.len());
                let default = ["null", "true", "-1", "4000000000", "1.5", "2", r#""ab""#, r#""é""#][index];
                let name = format!("\"{}\"", PRIMITIVES[index]);
                let object = self.make_object(random, &[&format!(r#""type":{name}"#)]);
                Type::new(self.pick(random, &[&name, &object]).to_owned(), PRIMITIVES[index], Some(default))
            }
        }
    }

    fn make_union(&mut self, random: &mut Random, namespace: &str, depth: usize) -> Type {
        let mut branches: Vec<Type> = Vec::new();
        for _ in 0..=self.choose(random, 4) {
            let defined = self.defined.len();
            let branch = self.make_type(random.next_u64(), namespace, depth + 1, true);
            if branches.iter().all(|other| other.name != branch.name) {
                branches.push(branch);
            } else {
                self.defined.truncate(defined);
            }
        }
        let texts: Vec<&str> = branches.iter().map(|branch| branch.text.as_str()).collect();
        Type::new(format!("[{}]", texts.join(",")), "union", branches[0].default.as_deref())
    }

    fn make_named(&mut self, random: &mut Random, kind: &str, enclosing: &str, depth: usize) -> Type {
        let number = random.between(0, 1000);
        let simple = format!("{}{number}", self.pick(random, &["A", "A", "B", "_é"]));
        let none = if self.is_normalizable { enclosing } else { "" };
        let namespace = self.pick(random, &[enclosing, enclosing, "n", "m.o", none]);
        let name = format!("{namespace}.{simple}").trim_start_matches('.').to_owned();
        self.defined.push(name.clone());
        let naming = match self.choose(random, 3) {
            0 if namespace == enclosing => format!(r#""name":"{simple}""#),
            1 if !namespace.is_empty() => format!(r#""name":"{name}","namespace":"ignored""#),
            _ => format!(r#""namespace":"{namespace}","name":"{simple}""#),
        };
        let aliases = format!(r#""aliases":["B{number}","n.A{number}","A{number}"]"#);
        let aliases = self.pick(random, &["", "", r#""aliases":[]"#, &aliases]);
        let inner = &mut Random::new(random.next_u64());
        let body = match kind {
            "fixed" => format!(r#""size":{}"#, self.choose(inner, 4)),
            "enum" => {
                let symbols = self.pick(inner, &[r#""A""#, r#""B","A""#, r#""A","D","C""#, r#""A","B","C""#]);
                format!(r#""symbols":[{symbols}]{}"#, self.pick(inner, &["", "", r#","default":"A""#]))
            }
            _ => {
                let fields = ["a", "b", "c", "d"].map(|name| self.make_field(inner.next_u64(), name, namespace, depth));
                format!(r#""fields":[{}]"#, fields.into_iter().flatten().collect::<Vec<_>>().join(","))
            }
        };
        let kind = if self.choose(random, 20) == 0 && kind == "record" { "error" } else { kind };
        let text = self.make_object(random, &[&format!(r#""type":"{kind}""#), &naming, aliases, &body]);
        Type::new(text, &name, (kind == "enum").then_some(r#""A""#))
    }

    fn make_field(&mut self, seed: u64, name: &str, namespace: &str, depth: usize) -> Option<String> {
        let random = &mut Random::new(seed);
        if self.choose(random, 3) == 0 {
            return None;
        }
        let naming = match self.choose(random, 100) {
            0 => format!(r#""name":"{name}","aliases":["b"]"#),
            1..30 => format!(r#""name":"{name}2","aliases":["z","{name}","z"]"#),
            _ => format!(r#""name":"{name}""#),
        };
        let field_type = self.make_type(random.next_u64(), namespace, depth + 1, false);
        let default = match self.choose(random, 8) {
            0 if !self.is_normalizable => Some("null".to_owned()),
            1 if !self.is_normalizable => Some(r#""NaN""#.to_owned()),
            0..5 => field_type.default,
            _ => None,
        };
        let default = default.map_or_default(|default| format!(r#""default":{default}"#));
        let order = self.pick(random, &["", "", "", r#""order":"ascending""#, r#""order":"IGNORE""#]);
        Some(self.make_object(random, &[&naming, &format!(r#""type":{}"#, field_type.text), &default, order]))
    }
}
