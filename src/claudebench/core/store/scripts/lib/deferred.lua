-- deferred: collects writes to sorted sets and counters, so that each key takes one command for many members.
--
-- `zadd`, `zrem` and `add_count` write at once, except between `defer_writes()` and `end_deferral()`. In that time a
-- script must use their keys only through the functions of this part. A deferral lasts for the remaining calls of the
-- group (see `StoreFunction`), and the group ends it even after an error. Under EVAL nothing is deferred.
local DEFERRED_VALUES_MAX = 512 -- in one command; `unpack` has a limit

local function write_count(key, field, delta)
  if redis.call('HINCRBY', key, field, delta) == 0 then redis.call('HDEL', key, field) end
end

-- Makes the deferred writes. Later ones are made at once.
local function end_deferral()
  local deferred = shared.deferred
  if not deferred then return end
  shared.deferred = nil
  for _, command in pairs(deferred.commands) do redis.call(unpack(command)) end
  for key, deltas in pairs(deferred.deltas) do
    for field, delta in pairs(deltas) do
      if delta ~= 0 then write_count(key, field, delta) end
    end
  end
end

-- Starts a deferral if the script changes several items.
local function defer_writes(items)
  if items < 2 or shared.deferred or not shared.is_function then return end
  shared.deferred = {commands = {}, deltas = {}}
  shared.at_end = end_deferral
end

-- Returns the deferred command for a key. A command with another name is sent first, which keeps the key's order.
local function deferred_command(name, key)
  local commands = shared.deferred.commands
  local command = commands[key]
  if command and command[1] == name and #command < DEFERRED_VALUES_MAX then return command end
  if command then redis.call(unpack(command)) end
  commands[key] = {name, key}
  return commands[key]
end

local function zadd(key, score, member)
  if not shared.deferred then
    redis.call('ZADD', key, score, member)
    return
  end
  local command = deferred_command('ZADD', key)
  command[#command + 1] = score
  command[#command + 1] = member
end

local function zrem(key, member)
  if not shared.deferred then
    redis.call('ZREM', key, member)
    return
  end
  local command = deferred_command('ZREM', key)
  command[#command + 1] = member
end

-- Returns whether `add_count` has changed a field during this deferral.
local function was_counted(key, field)
  local deltas = shared.deferred and shared.deferred.deltas[key]
  return deltas and deltas[field] ~= nil
end

-- Adds to a field of a hash, and deletes the field at 0. The first change is never deferred, so HLEN sees a new field.
local function add_count(key, field, delta)
  local deltas = shared.deferred and shared.deferred.deltas
  if was_counted(key, field) then
    deltas[key][field] = deltas[key][field] + delta
    return
  end
  write_count(key, field, delta)
  if not deltas then return end
  deltas[key] = deltas[key] or {}
  deltas[key][field] = 0
end
