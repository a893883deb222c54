"""Rate limits, circuit breakers, timeouts and caches, declared on each command."""
