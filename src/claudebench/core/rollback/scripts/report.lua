-- report: reports a loss that the SQL record has found.
--
-- flags  allow-oom
-- uses  loss
-- ARGV  given_ms actor meta from to certain
-- Returns 1 if the loss was not known.
return report_loss(from, to, certain == '1') and 1 or 0
