-- position: positions in the log and in sorted sets.

-- Returns whether log position a is before b. '' is before every position.
local function is_before(a, b)
  if a == '' or b == '' then return a == '' and b ~= '' end
  local a_ms, a_n = string.match(a, '^(%d+)-(%d+)$')
  local b_ms, b_n = string.match(b, '^(%d+)-(%d+)$')
  if a_ms ~= b_ms then return tonumber(a_ms) < tonumber(b_ms) end
  return tonumber(a_n) < tonumber(b_n)
end

-- Finds the start of a page in an index, by the score and element of the last entry before it.
-- Returns the ascending rank of the first entry at or after (score, element), by a binary search
-- in O(log n); with `after`, of the first one strictly after it. Entries with the same score are sorted by element.
local function find_rank(index, score, element, after)
  local low = redis.call('ZCOUNT', index, '-inf', '(' .. score)
  local high = low + redis.call('ZCOUNT', index, score, score)
  while low < high do
    local middle = math.floor((low + high) / 2)
    local candidate = redis.call('ZRANGE', index, middle, middle)[1]
    if candidate < element or (after and candidate == element) then low = middle + 1 else high = middle end
  end
  return low
end
