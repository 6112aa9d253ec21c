"""Framed asyncio connections with bounded buffers and deadlines, used by nodes and clients."""
