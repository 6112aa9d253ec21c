"""The limits of the port for SkyWalking's agents."""

WAITING_BYTES_MAX = 16 << 20
"""The size of the messages that wait for translation. Further messages are dropped and counted."""
MESSAGE_BYTES_MAX = 4 << 20
"""Size of one message from an agent. A larger message is dropped and counted."""
MESSAGE_ITEMS_MAX = 10_000
"""The spans, samples or segments in one message. By default, agents end a segment at 300 spans."""
PAIRS_MAX = 128
"""The tags or properties that are read from one list."""
EVENTS_MAX = 32
"""The events, and the parents, that are read from one span."""
REQUEST_BYTES_MAX = 256 << 10
"""The size of the messages that are translated in one step, during which the event loop waits."""
FLUSH_MS = 250
"""How often the waiting messages are translated and stored."""
AGENTS_MAX = 40_000
"""The agents whose properties are kept. At least the half that reported last is remembered."""
JVM_SAMPLE_MS = 10_000
"""How often a JVM's samples are stored. They arrive every second."""
REGISTRY_MS = 5_000
"""How often the registry is asked for the services that have changed."""
REGISTRY_WAIT_MS = 2_000
"""How long a namespace's first telemetry waits for the registry."""
NAMESPACES_MAX = 256
"""Namespaces whose instances' addresses and versions a collector copies from the registry."""
NAMESPACE_IDLE_MS = 600_000
"""How long a collector keeps an unused copy of a namespace's addresses and versions."""
