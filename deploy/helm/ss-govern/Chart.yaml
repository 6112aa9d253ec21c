apiVersion: v2
name: ss-govern
description: Service registry and service-governance platform
kubeVersion: ">=1.27.0-0"
# `make manifests` writes both from src/ssgovern/version.py.
version: 0.10.0
appVersion: 0.10.0
