# DestinationRule orders: maxConnections now holds for each instance, not for all together
# DestinationRule orders: not carried over: spec.trafficPolicy.tls, spec.trafficPolicy.connectionPool.http.http1MaxPendingRequests
# VirtualService shop/orders, http[0]: callers do not get their pods' labels: register them with app in their metadata, or change the rule
# VirtualService shop/orders, http[1]: left out: match.authority has no counterpart
# VirtualService shop/orders, http[2]: left out its route: it sends calls to another service, monolith
# VirtualService shop/orders, http[3]: not carried over: retryOn cancelled
# VirtualService shop/orders, http[3]: only idempotent methods are retried, for 20% of calls: see retry.methods
# VirtualService shop/orders, http[3]: not carried over: headers
# VirtualService edge: left out: it is for a gateway, not for calls between services
kind: breaker
service: orders
rules:
- level: instance
  open-when: {in-a-row: 7}
  open-for: 900s
  longest: 900s
  never-more-than: 100%
---
kind: route
service: orders
rules:
- match:
    any:
    - path: /v2/*
      headers: {end-user: ann}
    - caller-labels: {app: tester}
  to: {version: v2}
  otherwise: fail
  fault: {share: 0.1%, delay: 5s}
- name: canary
  split:
  - to: {version: v1}
    weight: 75
  - to: {version: v2}
    weight: 25
  otherwise: fail
  mirror:
    to: {version: v2}
    share: 5%
---
kind: call
service: orders
rules:
- match:
    any:
    - path: /v2/*
      headers: {end-user: ann}
    - caller-labels: {app: tester}
  balance: {by: hash, key: 'header:x-user', near: none}
  connections: {max: 50}
- match: {path: /legacy*}
  balance: {by: hash, key: 'header:x-user', near: none}
  connections: {max: 50}
- name: canary
  timeout: 90s
  attempt-timeout: 500ms
  retry:
    attempts: 4
    on: ['502', '503', '504', connect, refused, reset, timeout]
  balance: {by: hash, key: 'header:x-user', near: none}
  connections: {max: 50}
