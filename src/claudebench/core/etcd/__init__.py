"""`--consensus etcd://...`: the leader, locks, votes and shared state are decided by etcd."""
