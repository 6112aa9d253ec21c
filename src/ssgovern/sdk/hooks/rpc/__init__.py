"""The hooks of grpcio: channels to a service, and interceptors for a server."""
