"""Speaks xDS, in its state-of-the-world form, to Envoy and to gRPC clients."""
