-- vote_electorate: finds the voters of a vote that the actor opens in etcd without naming any.
--
-- uses  presence sweep electorate
-- ARGV  given_ms actor meta
-- Returns {instance, ...}.
return refuse_electorate({}) or live_workers()
