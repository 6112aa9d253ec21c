"""Use cases of the registry, independent of the protocol that calls them."""
