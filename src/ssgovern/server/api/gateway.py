"""The name under which older packages import `ClusterClient`."""

from ssgovern.server.api.cluster_client import ClusterClient

Gateway = ClusterClient
