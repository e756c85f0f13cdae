# SPDX-License-Identifier: Apache-2.0
"""What the runner knows about one long check. catalog.py lists them."""
from dataclasses import dataclass
from typing import Optional

# The summary of a test program that has run at least one test.
A_TEST_PASSED = r"^test result: ok\. [1-9]"
# How libtest reports a failed test, and how simulations and sweeps report a failed seed or case before they go on to the next.
# With `--nocapture`, the first line of a test follows its name. The searches for planted bugs begin their lines with the bug,
# and the goals of balancing indent the seeds that may miss them. A panic is no failure, since planted bugs cause panics.
A_TEST_FAILED = r"^(test .* \.\.\. )?(FAILED$|(\d+/\d+ )?FAILED: |seed \d+(:| failed))"


@dataclass(frozen=True)
class Seeds:
    """One run of a check consists of `slices` commands, each with the next `size` seeds. The result is saved after each."""

    # The lowest seed that neither CI nor the make target uses by default.
    first: int
    size: int = 1
    slices: int = 1

    @property
    def per_run(self):
        return self.size * self.slices


@dataclass(frozen=True)
class Check:
    """The commands are lines of bash. They run in the root of a checkout, and can call the functions of build.sh."""

    # A make target, or `target/part`.
    name: str
    # `{seeds}` stands for a range such as `10000..11000`, and `{seed}` for its first seed.
    command: str
    # The duration of all slices on two idle cores, without the build. The runner prefers its own measurement.
    minutes: float
    # The check is overdue this number of days after its last run.
    days: int = 7
    seeds: Optional[Seeds] = None
    # Installs the tools of `command`.
    setup: str = ""
    # Compiles everything that `command` needs, so that a broken or slow build is not blamed on the check.
    build: str = ""
    # Each is `root`, `docker`, the URL of a git repository on the internet, or the name of a program.
    needs: tuple = ()
    # Whether the check measures a speed.
    needs_idle_machine: bool = False
    # A regex for a line that the output must contain. Without it, exit code 0 could mean that nothing was selected.
    evidence: str = A_TEST_PASSED
    # A regex for a line that shows a failure even if the command is stopped afterwards. No line of a passing run may match it.
    failure: str = A_TEST_FAILED

    @property
    def target(self):
        return self.name.partition("/")[0]

    @property
    def slices(self):
        return self.seeds.slices if self.seeds else 1

    def command_for(self, seeds):
        if not seeds:
            return self.command
        return self.command.replace("{seeds}", format_seeds(seeds)).replace("{seed}", str(seeds.start))


def format_seeds(seeds):
    """A range in the form that the tests take. As in Rust, the end is excluded."""
    return f"{seeds.start}..{seeds.stop}" if seeds else ""
