# SPDX-License-Identifier: Apache-2.0
# Prints the targets of the Makefile with their `##` comments, in lines of at most 100 columns.
#
# usage: awk [-v all=1] -f tools/docs/help.awk Makefile
#   all  after the Makefile's EVERYDAY_TARGETS, also list the other targets under their `##@` headings

# The lines for one target. Its description is wrapped, and begins on the next line if the name is too long.
function entry(target, description,    done, line, words, count, i) {
  line = "  make " target
  count = split(description, words, " ")
  for (i = 1; i <= count; i++) {
    if (length(line) + 1 + length(words[i]) > WIDTH || (i == 1 && length(line) >= INDENT)) {
      done = done line "\n"
      line = ""
    }
    line = sprintf("%-" INDENT "s %s", line, words[i])
  }
  return done line "\n"
}

BEGIN {
  FS = ":.*## "
  WIDTH = 100
  INDENT = all ? 26 : 17
}

sub(/^EVERYDAY_TARGETS = /, "") {
  total = split($0, names, " ")
  for (n = 1; n <= total; n++) first[names[n]] = ""
}

/^##@ / { rest = rest "\n" substr($0, 5) "\n" }

/^[a-z0-9-]+:.*## / {
  if ($1 in first) first[$1] = entry($1, $2)
  else rest = rest entry($1, $2)
}

END {
  print "Every day"
  for (n = 1; n <= total; n++) printf "%s", first[names[n]]
  if (all) printf "%s", rest
}
