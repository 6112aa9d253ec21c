"""The simulated world: virtual time, machines, network, disks and asyncio on top of them."""
