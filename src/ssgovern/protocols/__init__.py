"""Other products' protocols, one in each folder. They keep no data of their own.

The node's services to them, such as listeners, log-ins and caches, are in `server/api/foreign/`.
"""
