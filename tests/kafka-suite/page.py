# SPDX-License-Identifier: Apache-2.0
"""Counts the results by area and by reason, and writes them to the documentation."""
import collections
import re

from results import FAILED, NOT_APPLICABLE, PASSED, WHOLE_CLASS, explanation

PAGE = "docs/reference/kafka-tests.md"
# The name for --area, the title, and a regex for the class's full name. The first match counts.
AREAS = {
    "mirror": ("MirrorMaker 2", r"\.connect\.mirror\."),
    "connect": ("Kafka Connect", r"\.connect\."),
    "tools": ("Command-line tools", r"\.tools\."),
    "streams": ("Kafka Streams", r"\.streams\."),
    "tiers": ("Tiered storage", r"\.tiered\.(?!.*Transactions)|Tiered|Remote"),
    "quotas": ("Quotas", "Quota"),
    "security": ("TLS and SASL", "Ssl|Sasl|Scram|OAuth|Gssapi|Jaas|DelegationToken"),
    "acls": ("ACLs", "Authoriz"),
    "share": ("Share groups", "Share"),
    "transactions": ("Transactions", "Transaction|Txn"),
    "admin": ("Administration", "[Aa]dmin|Config|(Create|Delete)Topics"),
    "consumers": ("Consumers and groups", "Consumer|Group|Heartbeat|Offset(Commit|Delete|Fetch)"),
    "producers": ("Producers", "Produce"),
    "brokers": ("Replication and other requests", ""),
}
DELIBERATE = "deliberate"
COLUMNS = {PASSED: "Passed", DELIBERATE: "Deliberate differences", FAILED: "Other failures", NOT_APPLICABLE: "Not applicable"}
RETRIED = "Passed only when repeated"

Row = collections.namedtuple("Row", "test_class test outcome reason was_retried build")
AreaTotals = collections.namedtuple("AreaTotals", "versions classes counts")


def area(test_class):
    return next(name for name, (_, pattern) in AREAS.items() if re.search(pattern, test_class.name))


def summary(counts):
    return ", ".join(f"{counts[outcome]} {outcome}" for outcome in COLUMNS if counts[outcome]) or "no tests"


def rows(known, selection):
    found = []
    for results in selection:
        for name, test in results.selected().items():
            outcome, reason = test["verdict"], test["message"].partition(":")[0]
            if outcome == FAILED and (entry := explanation(known, results, name)):
                outcome, reason = entry.category if entry.category in COLUMNS else FAILED, entry.reason
                # Without a text, the entry would also excuse a fault of ours that ends the test earlier.
                if outcome == NOT_APPLICABLE and not entry.message:
                    outcome = FAILED
            was_retried = bool({name, WHOLE_CLASS} & results.retried)
            found.append(Row(results.test_class, name, outcome, reason, was_retried, test["build"]))
    return found


def table(headings, lines):
    lines = [headings, ["---"] * len(headings), *lines]
    return "\n".join("| " + " | ".join(str(cell).replace("|", r"\|") for cell in line) + " |" for line in lines)


def by_area(rows):
    parts = collections.defaultdict(list)
    for row in rows:
        parts[AREAS[area(row.test_class)][0]].append(row)
    return dict(sorted(parts.items()))


class Totals:
    """The contents of the page."""

    def __init__(self, rows=()):
        self.areas = {}
        for title, part in by_area(rows).items():
            classes = {row.test_class for row in part}
            self.areas[title] = AreaTotals({one.version for one in classes}, len(classes), collections.Counter())
        self.reasons = {outcome: collections.Counter() for outcome in COLUMNS if outcome != PASSED}
        self.retried = []
        builds = len({row.build for row in rows})
        # Lines about the origin of the results. `read` recognises them by their first two words.
        self.notes = [f"The results come from {builds} builds of the brokers or the runner."] if builds > 1 else []
        for row in rows:
            self.add(row)

    def counters(self, row):
        """Yields each counter that includes the test, with the test's key in it."""
        yield self.areas[AREAS[area(row.test_class)][0]].counts, row.outcome
        if row.outcome != PASSED:
            yield self.reasons[row.outcome], row.reason

    def add(self, row):
        for counter, key in self.counters(row):
            counter[key] += 1
        if row.outcome == PASSED and row.was_retried:
            self.retried.append([row.test_class.simple_name, row.test])

    def remove(self, row):
        for counter, key in self.counters(row):
            if not counter[key]:
                raise ValueError(f"{PAGE} counts too few tests as `{key}` to include {row.test_class.name} {row.test}")
            counter[key] -= 1
        self.retried = [one for one in self.retried if one != [row.test_class.simple_name, row.test]]

    def overall(self):
        areas = self.areas.values()
        versions = {version for one in areas for version in one.versions}
        return AreaTotals(versions, sum(one.classes for one in areas), sum((one.counts for one in areas), collections.Counter()))

    def area_table(self):
        lines = [
            [title, ", ".join(sorted(versions)), classes, *(f"{counts[one]:,}" for one in COLUMNS)]
            for title, (versions, classes, counts) in [*self.areas.items(), ("**All**", self.overall())]
        ]
        return table(["Area", "Kafka", "Classes", *COLUMNS.values()], lines)


def read(root):
    """Returns the totals from which the page was written."""
    text = (root / PAGE).read_text()
    tables = collections.defaultdict(list)
    for section in text.split("\n## "):
        for line in re.findall(r"(?m)^\| (.*) \|$", section)[2:]:
            tables[section.partition("\n")[0]].append([cell.replace(r"\|", "|") for cell in line.split(" | ")])
    totals = Totals()
    for title, versions, classes, *numbers in tables[text.partition("\n")[0]][:-1]:
        counts = collections.Counter({outcome: int(number.replace(",", "")) for outcome, number in zip(COLUMNS, numbers)})
        totals.areas[title] = AreaTotals(set(versions.split(", ")), int(classes), counts)
    for outcome, reasons in totals.reasons.items():
        reasons.update({reason: int(number) for reason, number in tables[COLUMNS[outcome]]})
    totals.retried = tables[RETRIED]
    totals.notes = re.findall("(?m)^The results .*", text)
    counts = totals.overall().counts
    if render(totals) != text or any(sum(totals.reasons[one].values()) != counts[one] for one in totals.reasons):
        raise ValueError(f"{PAGE} was edited by hand; restore it, or run all tests with --write-page")
    return totals


def render(totals):
    counts = totals.overall().counts
    applicable = sum(counts.values()) - counts[NOT_APPLICABLE]
    parts = [
        "# Results of Apache Kafka's own tests",
        "<!-- Generated by `make check-kafka-suite ARGS=--write-page`. Do not edit. -->",
        f"Odradek passes {counts[PASSED]:,} of the {applicable:,} applicable integration tests that Apache Kafka publishes.\n"
        f"{counts[DELIBERATE]} fail because of a [deliberate difference](compatibility.md), and {counts[FAILED]} "
        f"({100 * counts[FAILED] / applicable:.1f} %) for other reasons.\n"
        f"Of the passed tests, {len(totals.retried)} needed a second attempt."
        + "".join(f"\n{note}" for note in totals.notes),
        "[Running Kafka's tests](../design/kafka-suite.md) explains how tests are counted, and what the runner changes.\n"
        "`tests/kafka-suite/known-failures.txt` names each test that fails.",
        totals.area_table(),
    ]
    for outcome, reasons in totals.reasons.items():
        if lines := sorted((line for line in reasons.items() if line[1]), key=lambda line: (-line[1], line[0])):
            parts += [f"## {COLUMNS[outcome]}", table(["Reason", "Tests"], lines)]
    if totals.retried:
        parts += [f"## {RETRIED}", table(["Class", "Test"], totals.retried)]
    return "\n\n".join(parts) + "\n"


def write(root, totals):
    (root / PAGE).write_text(render(totals))
    counts = totals.overall().counts
    applicable = sum(counts.values()) - counts[NOT_APPLICABLE]
    readme = root / "README.md"
    link = f"[Apache Kafka's own integration tests]({PAGE})"
    sentence = f"Of {link}, {applicable:,} are applicable and {counts[PASSED]:,} pass."
    readme.write_text(re.sub(f".*{re.escape(link)}.*", sentence, readme.read_text()))
