"""The name under which older packages import `ClusterClient`."""

from ssgovern.api.cluster_client import ClusterClient

Gateway = ClusterClient
