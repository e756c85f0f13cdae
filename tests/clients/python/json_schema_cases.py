# SPDX-License-Identifier: Apache-2.0
"""Prints COUNT random JSON schemas, one a line, each with random values and the verdicts of the library jsonschema."""
import json
import random
import sys

import jsonschema

DRAFTS = {
    4: jsonschema.Draft4Validator,
    6: jsonschema.Draft6Validator,
    7: jsonschema.Draft7Validator,
    2019: jsonschema.Draft201909Validator,
    2020: jsonschema.Draft202012Validator,
}
NAMES = ["a", "b", "ab", "1"]
# Exact in binary, since the library divides floating-point numbers.
NUMBERS = [-10, -1.5, -1, 0, 0.25, 1, 2, 2.5, 3, 10, 100]
PATTERNS = ["^a", "b$", r"^\d+$", "^.$", r"^[\w-]{2,}$", "a|1"]
TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]


def some(choices, least=1):
    return random.sample(choices, random.randint(least, 3))


def value(draft, depth=2):
    kind = random.randrange(6 if depth else 3)
    if kind == 0:
        # Unlike the library, we take 1.0 for an integer in draft 4 too.
        return random.choice(NUMBERS + [1.0] * (draft > 4))
    if kind == 1:
        return random.choice(NAMES + ["", "é", "😀", "a-b"])
    if kind == 2:
        return random.choice([None, True, False])
    if kind == 3:
        return [value(draft, depth - 1) for _ in range(random.randrange(4))]
    return {name: value(draft, depth - 1) for name in some(NAMES, 0)}


def schema(draft, depth, references):
    """`references` are those that cannot lead back here without a step into the value."""
    if depth < 0 or random.random() < 0.1:
        return random.choice([{}, {"type": random.choice(TYPES)}] + [True, False] * (draft > 4))

    def same():
        return schema(draft, depth - 1, references)

    def inner():
        return schema(draft, depth - 1, ["#", "#/definitions/d"])

    def count():
        return random.randrange(4)

    def several(make):
        return [make() for _ in range(random.randint(1, 3))]

    makers = {
        "type": lambda: random.choice([random.choice(TYPES), some(TYPES)]),
        "enum": lambda: several(lambda: value(draft, 1)),
        "const": lambda: value(draft, 1),
        "allOf anyOf oneOf": lambda: several(same),
        "not if then else": same,
        "minimum maximum": lambda: random.choice(NUMBERS),
        "exclusiveMinimum exclusiveMaximum": lambda: random.choice(NUMBERS if draft > 4 else [True, False]),
        "multipleOf": lambda: random.choice([0.5, 2, 2.5, 20]),
        "minLength maxLength minItems maxItems minContains maxContains minProperties maxProperties": count,
        "pattern": lambda: random.choice(PATTERNS),
        # The library fails on additionalItems beside a boolean.
        "items": lambda: inner() if draft == 2020 else random.choice([{"allOf": [inner()]}, several(inner)]),
        "prefixItems": lambda: several(inner),
        "additionalItems contains additionalProperties propertyNames unevaluatedItems unevaluatedProperties": inner,
        "uniqueItems": lambda: random.random() < 0.8,
        "properties": lambda: {name: inner() for name in some(NAMES)},
        "patternProperties": lambda: {pattern: inner() for pattern in some(PATTERNS)},
        "required": lambda: some(NAMES),
        "dependencies": lambda: {name: random.choice([some(NAMES), same()]) for name in some(NAMES)},
        "dependentRequired": lambda: {name: some(NAMES) for name in some(NAMES)},
        "dependentSchemas": lambda: {name: same() for name in some(NAMES)},
    }
    makers = {keyword: make for keywords, make in makers.items() for keyword in keywords.split()}
    related = [
        "type",
        "if then else",
        "contains minContains maxContains",
        "minimum exclusiveMinimum",
        "items prefixItems additionalItems unevaluatedItems anyOf",
        "properties patternProperties additionalProperties unevaluatedProperties allOf",
    ]
    keywords = some(list(makers), 0) + [word for word in random.choice(related).split() if random.random() < 0.6]
    # For 2019-09 the library deviates from the specification in what counts as evaluated.
    result = {word: makers[word]() for word in keywords if draft != 2019 or not word.startswith("unevaluated")}
    if references and random.random() < 0.1:
        result["$ref"] = random.choice(references)
    return result


for seed in range(int(sys.argv[1])):
    random.seed(seed)
    draft = random.choice([*DRAFTS, 2020])
    root = {
        "$schema": DRAFTS[draft].META_SCHEMA["$schema"],
        "allOf": [schema(draft, 2, ["#/definitions/d"])],
        "definitions": {"d": schema(draft, 1, [])},
    }
    validator = DRAFTS[draft](root)
    cases = []
    for one in (value(draft) for _ in range(20)):
        cases.append([json.dumps(one), validator.is_valid(one)])
    print(json.dumps([json.dumps(root), cases]))
