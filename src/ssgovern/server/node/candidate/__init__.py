"""The parts that only a candidate runs: Raft, founding, and the controller's driver."""
