//! Synchronous replication of a volume image between nodes.
