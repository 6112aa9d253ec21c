"""The SDK's client: registration, discovery and subscriptions. Exported by `ssgovern`."""
