-- append: appends an event that has no other change, such as a decision of the guard.
--
-- uses  presence sweep event
-- ARGV  given_ms actor meta type subject payload partition_key
-- Returns {position}.
if partition_key == '' then return {emit(type, subject, payload)} end
return {emit(type, subject, payload, 'partitionKey', partition_key)}
