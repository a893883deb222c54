-- leave: releases all files of a session of another workspace, which has ended there or is idle.
--
-- flags  allow-oom
-- uses  path_leases event
-- ARGV  given_ms actor meta session reason
-- Returns {position}, which is '' if it had none.
return {release_all_paths(session, reason) or ''}
