-- change_details: a change's details and diff, its earlier landed revisions, and the digest that the user approves.
-- uses  changes
-- KEYS  changedetails
--
-- The latest details are in the fields `details` and `diff`. When a landed revision's details are replaced, they move
-- to `details:N`, `diff:N` and `digest:N`.

local function forget_revision(c, revision)
  redis.call('HDEL', k_changedetails(c.id), 'details:' .. revision, 'diff:' .. revision, 'digest:' .. revision)
end

-- Copies the latest details to the fields of their revision, and forgets the oldest revisions.
local function keep_revision(c)
  local EARLIER_REVISIONS_MAX = 3
  local EARLIER_DIFFS_BYTES_MAX = 1000000 -- together
  local key = k_changedetails(c.id)
  local revision = c.details_revision
  local details, diff = unpack(redis.call('HMGET', key, 'details', 'diff'))
  if not details then return end
  redis.call('HSET', key, 'details:' .. revision, details, 'diff:' .. revision, diff,
    'digest:' .. revision, c.details_digest)
  local kept = {revision}
  local bytes = #diff
  for _, earlier in ipairs(c.earlier_revisions or {}) do
    if earlier ~= revision then
      bytes = bytes + redis.call('HSTRLEN', key, 'diff:' .. earlier)
      local fits = #kept < EARLIER_REVISIONS_MAX and bytes <= EARLIER_DIFFS_BYTES_MAX
      if fits then kept[#kept + 1] = earlier else forget_revision(c, earlier) end
    end
  end
  c.earlier_revisions = kept
end

-- Stores a `PackedDetails` (store.py). It has a digest only if it describes the landed revision.
local function replace_details(c, details)
  local revision = details.digest and c.landed_revision
  if c.details_revision and c.details_revision ~= revision then keep_revision(c) end
  redis.call('HSET', k_changedetails(c.id), 'details', details.json, 'diff', details.diff)
  c.details_revision = revision
  c.details_digest = details.digest
  c.subject = details.subject or c.subject
end

-- Gives a change a digest only while its stored diff shows the landed revision. Another digest ends the approval.
local function update_digest(c)
  local digest = c.details_revision == c.landed_revision and c.details_digest or nil
  if digest ~= c.digest then withdraw_approval(c) end
  c.digest = digest
end

-- Frees the memory that only an open change needs.
local function trim_closed_details(c)
  local LARGE_DIFF_BYTES = 200000
  local LARGE_DIFF_KEPT_MS = 3600000 -- after its change is closed
  local key = k_changedetails(c.id)
  for _, revision in ipairs(c.earlier_revisions or {}) do forget_revision(c, revision) end
  redis.call('HDEL', key, 'comments', 'output')
  if redis.call('HSTRLEN', key, 'diff') > LARGE_DIFF_BYTES then redis.call('PEXPIRE', key, LARGE_DIFF_KEPT_MS) end
end
