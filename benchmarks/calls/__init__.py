"""Cases of governed calls: the SDK, the Spring starter and the gateway."""
