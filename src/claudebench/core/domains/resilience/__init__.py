"""Rate limits and circuit breakers, as the operator sees them."""
