"""Reports what Envoy carries, as the SDK reports its own calls."""
