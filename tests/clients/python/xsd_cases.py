# SPDX-License-Identifier: Apache-2.0
"""usage: xsd_cases.py TABLE

Checks the verdicts of a table of changes with the validator xmlschema. Prints each valid schema with its valid documents,
as one line of JSON.
"""
import functools
import itertools
import json
import pathlib
import sys
from xml.etree import ElementTree

import xmlschema

FILE = (
    '<schema xmlns="http://www.w3.org/2001/XMLSchema" xmlns:t="urn:t" targetNamespace="urn:t"'
    ' elementFormDefault="qualified">{}</schema>'
)
CONTENTS = [
    *("".join(children) for count in range(4) for children in itertools.product(["<a>1</a>", "<b>1</b>"], repeat=count)),
    *["<a>x</a>", "<a>1</a><b>x</b>", '<a xmlns="">1</a>', '<a>1</a><o xmlns="urn:o"/>'],
    *"x xx xxx -10 0 1 1.5 10 9007199254740993 2020-01-01 2030-01-01".split(),
]
TEXTS = [
    '<a xmlns="urn:t">1</a>',
    *(f'<r xmlns="urn:t">{content}</r>' for content in CONTENTS),
    *(f'<r xmlns="urn:t" x="{value}">{content}</r>' for value in "1x" for content in CONTENTS[:3]),
]
DOCUMENTS = {text: xmlschema.XMLResource(ElementTree.fromstring(text)) for text in TEXTS}


@functools.cache
def valid_documents(text):
    """None if the schema is invalid."""
    try:
        schema = xmlschema.XMLSchema10(text)
    except xmlschema.XMLSchemaModelError:
        return None
    valid = {name for name, document in DOCUMENTS.items() if schema.is_valid(document)}
    print(json.dumps([text, sorted(valid)]))
    return valid


wrong = []
for section in pathlib.Path(sys.argv[1]).read_text().split("\nsource: ")[1:]:
    _, template, *rows = section.splitlines()
    for row in rows:
        *parts, backward, forward = row.split(" | ")
        old, new = (valid_documents(FILE.format(template.replace("$", part.lstrip("-")))) for part in parts)
        for verdict, written, read in [(backward, old, new), (forward, new, old)]:
            found = "invalid" if read is None else "-" if written is None else "breaks" if written - read else "ok"
            if found != verdict.replace("undecided", "ok") or (verdict == "ok" and not written):
                wrong.append(f"{row}: the validator says {found}, not {verdict}")
sys.exit("\n".join(wrong) or 0)
