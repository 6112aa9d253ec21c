"""A company on a cluster from `cluster init`, in parts that go through faults together."""
