-- batch_take: stores the results of the items that `actor` has processed, and claims the next ones.
-- Assessment: COORDINATE_BATCH
--
-- flags  allow-oom
-- uses  refuse once clock batch event
-- KEYS  batch batchitems batchclaims batchwork batchfailures
-- ARGV  given_ms actor meta id claim failures
-- `claim` is the claim on the processed items, '' for none. `failures` (MessagePack) is a list of {number of the item,
-- failure as JSON}.
-- Returns {claim, item, ...}; {''} if all items are claimed, and {} after the end of the batch.
-- A repeated item has no second effect as long as the store keeps its idempotency key. The items of a claim that
-- expires later are not repeated: they have failed with an unknown outcome.

local UNKNOWN = ',"code":-32004,"message":"the server stopped while it processed the item","outcome":"unknown"}'

-- A claim is the text "serial first last since_ms". Returns its first and last item, and when they were first claimed.
local function read_claim(claim)
  local first, last, since_ms = string.match(claim, '^%d+ (%d+) (%d+) (%d+)$')
  return tonumber(first), tonumber(last), tonumber(since_ms)
end

-- Counts the items of a claim as done, and stores their failures. Ignores a claim that was taken over.
local function end_claim(id, claim, failures)
  if redis.call('ZREM', k_batchclaims(id), claim) == 0 then return end
  local first, last = read_claim(claim)
  redis.call('HINCRBY', k_batch(id), 'done', last - first + 1)
  redis.call('HINCRBY', k_batch(id), 'failed', #failures)
  for _, failure in ipairs(failures) do
    local index, json = unpack(failure)
    redis.call('ZADD', k_batchfailures(id), index, json)
    add_bytes(id, #json)
  end
end

-- Ends a claim that is too old to repeat. All of its items fail with an unknown outcome.
local function fail_claim(id, claim)
  local first, last = read_claim(claim)
  local failures = {}
  for item = first, last do failures[#failures + 1] = {item, '{"index":' .. item .. UNKNOWN} end
  end_claim(id, claim, failures)
end

local ITEMS_MAX = 20
local BYTES_MAX = 1048576
local REPEATED_MS = 82800000 -- 23 hours, for which the idempotency keys of items are certain to exist
local FULL_REPEATED_MS = 110000 -- the same in a workspace that deletes its keys early

-- Returns the items from `first` to `last` that fit in BYTES_MAX. The first one always counts as fitting.
local function read_items(first, last)
  if first > last then return {} end
  local items = {}
  local bytes = 0
  for _, item in ipairs(redis.call('LRANGE', k_batchitems(id), first, last)) do
    bytes = bytes + #item
    if bytes > BYTES_MAX and items[1] then break end -- never in an expired claim, which had the same limit
    items[#items + 1] = item
  end
  return items
end

local state = redis.call('HGET', k_batch(id), 'state')
if not state then return refuse(NOT_FOUND, 'there is no such batch', 'batchId', id, 'about', 'batch') end
if state ~= 'processing' then return {} end

end_claim(id, claim, cmsgpack.unpack(failures))
local expired = first_expired(k_batchclaims(id))
if expired then
  local _, _, claimed_ms = read_claim(expired)
  local repeatable_ms = has_too_many_keys() and FULL_REPEATED_MS or REPEATED_MS
  if now_ms - claimed_ms > repeatable_ms then
    fail_claim(id, expired)
    expired = nil
  end
end
local total, next_item, done, failed = unpack(redis.call('HMGET', k_batch(id), 'total', 'next', 'done', 'failed'))
total = tonumber(total)
next_item = tonumber(next_item or 0)
redis.call('HSET', k_batch(id), 'processor', actor)
if tonumber(done or 0) == total then
  end_batch(id, 'completed')
  emit('batch.completed', id,
    cjson.encode({batchId = id, processorId = actor, itemsProcessed = total, itemsFailed = tonumber(failed)}))
  return {}
end
local had_processor = tonumber(redis.call('ZSCORE', k_batchwork, id)) > now_ms
redis.call('ZADD', k_batchwork, now_ms + LEASE_MS, id)
if next_item > 0 and not had_processor then
  emit('batch.resumed', id, cjson.encode({batchId = id, processorId = actor}))
end

-- An expired claim is repeated before further items are claimed.
local first = next_item
local last = math.min(next_item + ITEMS_MAX, total) - 1
local since_ms = now_ms
if expired then first, last, since_ms = read_claim(expired) end
local items = read_items(first, last)
if not items[1] then return {''} end
last = first + #items - 1
if expired then
  redis.call('ZREM', k_batchclaims(id), expired)
else
  redis.call('HSET', k_batch(id), 'next', last + 1)
end
local new_claim = table.concat({redis.call('HINCRBY', k_batch(id), 'claims', 1), first, last, since_ms}, ' ')
redis.call('ZADD', k_batchclaims(id), now_ms + LEASE_MS, new_claim)
return {new_claim, unpack(items)}
