-- SPDX-License-Identifier: Apache-2.0
-- The health of any resource of odradek.dev. Needs none of Lua's standard libraries.
local function health(status, message)
  return { status = status, message = message }
end

if obj.metadata.deletionTimestamp ~= nil then
  return health("Progressing", "the resource is being deleted")
end

-- The conditions of an earlier generation say nothing about the present spec.
local status = obj.status or {}
if status.observedGeneration == nil or status.observedGeneration ~= obj.metadata.generation then
  return health("Progressing", "waiting for the operator to reconcile the present spec")
end

local conditions = { Ready = {}, Stalled = {}, Paused = {} }
for _, condition in ipairs(status.conditions or {}) do
  conditions[condition.type] = condition
end
local ready, stalled, paused = conditions.Ready, conditions.Stalled, conditions.Paused

-- Degraded fails a sync, so it is only for problems that the user has to correct. A rolling restart is none.
if stalled.status == "True" then
  return health("Degraded", stalled.message)
end
-- The reason Paused is that of spec.rollout.paused.
if ready.status ~= "True" and (paused.status == "True" or ready.reason == "Paused") then
  return health("Suspended", ready.message)
end
if paused.status == "True" then
  return health("Suspended", paused.message)
end
if ready.status == "True" then
  return health("Healthy", ready.message)
end
return health("Progressing", ready.message)
