-- dependents_extension: what a higher layer does to the tasks that wait for a task. This default does nothing.
--
-- These functions can use the whole ledger, which the functions of task_extension cannot.

-- May reopen a finished task for a retry, if its work or its parts need a certain order. Returns whether it has.
local function reopen_with_work(t) return false end

-- Runs after a finished task was reset to pending.
local function after_retry(t) end

-- Runs before an unfinished task is cancelled, and before a task is deleted.
local function before_giving_up(t) end
