"""Shows the commands of redis-py in traces and in the topology.

from ssgovern.redis import record_commands

record_commands()
"""

from ssgovern.sdk.hooks.libraries import require
from ssgovern.sdk.hooks.redis_commands import record_commands

require("redis", needed_by="ssgovern.redis")

__all__ = ["record_commands"]
