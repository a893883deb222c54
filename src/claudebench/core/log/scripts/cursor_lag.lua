-- cursor_lag: returns the position and the lag of a consumer group in each partition.
--
-- uses  clock position
-- KEYS  ev groups group gaps
-- ARGV  given_ms group
-- Returns {1 if the lag is exact, partition, position, holder, fence, remaining lease in ms, events after the position,
-- age of the first of them in ms or 0, gap 'from to' or '', ...}. It reads at most LOOKS_MAX events or BYTES_MAX, from
-- the lowest position on.
local LOOKS_MAX = 1000
local BYTES_MAX = 4194304
local CHUNK = 50
local PAYLOAD = 10 -- the index of the payload among the fields of an event
local cursors = {}
local lowest
for partition = 0, math.max(1, redis.call('HGET', k_groups, group) or 0) - 1 do
  local position, holder, fence, until_ms =
    unpack(redis.call('HMGET', k_group(group, partition), 'pos', 'holder', 'fence', 'untilMs'))
  if position then
    local left_ms = 0
    if holder ~= '' then left_ms = math.max(0, (until_ms or 0) - now_ms) end
    local gap = redis.call('HGET', k_gaps, group .. ':' .. partition) or ''
    cursors[#cursors + 1] = {partition = partition, position = position, holder = holder, fence = tonumber(fence),
      left_ms = left_ms, behind = 0, behind_ms = 0, gap = gap}
    if not lowest or is_before(position, lowest) then lowest = position end
  end
end

-- Read the log once from the lowest position, and note the first unhandled event of each cursor as it is passed.
table.sort(cursors, function(a, b) return is_before(a.position, b.position) end)
local scanned = 0
local bytes = 0
local passed = 0
local from = lowest
local is_exact = true
while lowest and is_exact do
  local chunk = redis.call('XRANGE', k_ev, from == '' and '-' or '(' .. from, '+', 'COUNT', CHUNK)
  for _, entry in ipairs(chunk) do
    scanned = scanned + 1
    bytes = bytes + #entry[2][PAYLOAD]
    from = entry[1]
    while passed < #cursors and is_before(cursors[passed + 1].position, from) do
      passed = passed + 1
      cursors[passed].first_unhandled = scanned
      cursors[passed].behind_ms = math.max(0, now_ms - string.match(from, '^%d+'))
    end
  end
  if #chunk < CHUNK then break end
  is_exact = scanned < LOOKS_MAX and bytes < BYTES_MAX
end
for at = 1, passed do cursors[at].behind = scanned - cursors[at].first_unhandled + 1 end

table.sort(cursors, function(a, b) return a.partition < b.partition end)
local REPLY_FIELDS = {'partition', 'position', 'holder', 'fence', 'left_ms', 'behind', 'behind_ms', 'gap'}
local reply = {is_exact and 1 or 0}
for _, cursor in ipairs(cursors) do
  for _, field in ipairs(REPLY_FIELDS) do reply[#reply + 1] = cursor[field] end
end
return reply
