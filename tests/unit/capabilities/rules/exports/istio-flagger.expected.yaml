# DestinationRule stock: not carried over: spec.trafficPolicy.tls
# VirtualService orders: left out: the host shop.example.com is no service of the cluster, and no ServiceEntry names it
# VirtualService orders, http[0]: only idempotent methods are retried, for 20% of calls: see retry.methods
# VirtualService orders, http[0]: left out its route: it sends calls to another service, orders-primary
# VirtualService orders, http[0]: not carried over: rewrite
# VirtualService stock, http[0]: left out: it is for a gateway, not for calls between services
# VirtualService stock, http[3]: left out its route rule: rule 3 of stock.route can never match: rule 2 of stock.route comes before it and matches all of its requests. Edit or narrow the earlier one, or reorder them in the YAML
kind: call
service: orders
rules:
- match: {path: /*}
  attempt-timeout: 2s
  retry:
    attempts: 3
    on: ['502', '503', '504', connect, refused, reset, timeout]
---
kind: route
service: stock
rules:
- match:
    headers: {end-user: ann}
  to: {version: v1}
  otherwise: fail
  fault: {share: 100%, delay: 5s}
- to: {version: v1}
  otherwise: fail
  fault:
    share: 100%
    answer: {status: 555}
---
kind: call
service: stock
rules:
- balance: {by: weighted-random, near: none}
