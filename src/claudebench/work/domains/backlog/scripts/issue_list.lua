-- issue_list: returns the issues of some tasks, one issue, or a page of a repository's open issues.
--
-- uses  task issues
-- KEYS  openissues
-- ARGV  given_ms tasks repository number cursor page_max
-- `tasks` are numbers, joined by spaces. Returns {next cursor or 0, a MessagePack list of {n, `IssueRecord`}}.
local rows = {}
local next_cursor = 0
local function add_row(issue, n)
  if issue then rows[#rows + 1] = {n or issue.n, describe_issue(issue)} end
end

if repository == '' then
  for n in string.gmatch(tasks, '%d+') do add_row(issue_of(load_task(n)), tonumber(n)) end
elseif number ~= '' then
  add_row(load_issue(issue_key(repository, number)))
else
  for at, key in ipairs(redis.call('ZRANGEBYSCORE', k_openissues, '(' .. cursor, '+inf', 'LIMIT', 0, page_max)) do
    local issue = load_issue(key)
    if issue.repository == repository then add_row(issue) end
    if at == tonumber(page_max) then next_cursor = issue.n end
  end
end
return {next_cursor, cmsgpack.pack(rows)}
