"""Random walks over the pure cores of Raft, replication and the controller."""
