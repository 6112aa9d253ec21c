"""The gRPC port of Nacos 2 and 3: HTTP/2, connections, requests and pushes."""
