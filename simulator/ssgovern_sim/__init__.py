"""The deterministic simulator: whole clusters in one process, on virtual time, from one seed.

- `world`: virtual time, random streams, the simulated network and disks, and asyncio on top;
- `cores`, `control`, `storage`: simulations of single components;
- `clients`, `judges`: client workloads, and the checkers of their results;
- `workloads`: the same for configuration and transactions;
- `cluster`: production nodes and clients together, under faults.

Not modelled: congestion control, TLS, UDP, CPU contention between processes, memory pressure, and
failing reads. Behaviour that depends on these is tested with real processes.
"""
