-- SPDX-License-Identifier: Apache-2.0
-- For wrk: posts the first argument. The last line of the output is [responses, failures, microseconds].
function init(arguments)
  wrk.method = "POST"
  wrk.body = arguments[1]
end

function done(summary)
  local errors = summary.errors
  local failures = errors.connect + errors.read + errors.write + errors.status + errors.timeout
  io.write(string.format("[%d, %d, %d]\n", summary.requests, failures, summary.duration))
end
