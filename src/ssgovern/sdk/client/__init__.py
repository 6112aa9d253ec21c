"""The SDK: registration, discovery and subscriptions. Exported by `ssgovern`."""
