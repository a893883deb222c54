-- issue_text: returns the outsider's text that waits for approval.
--
-- uses  refuse
-- KEYS  task
-- ARGV  n
-- Returns a `StoredIssueText` as MessagePack.
local packed = redis.call('HGET', k_task(n), 'unapproved')
if not packed then return refuse(NOT_FOUND, 't-' .. n .. ' has no text that waits for your approval') end
return packed
