apiVersion: v1
kind: List
items:
- apiVersion: networking.istio.io/v1
  kind: VirtualService
  metadata: {name: orders, namespace: shop, generation: 2, resourceVersion: "811"}
  spec:
    hosts: [orders.shop.svc.cluster.local]
    http:
    - match:
      - headers: {end-user: {exact: ann}}
        uri: {prefix: /v2/}
      - sourceLabels: {app: tester}
      route:
      - destination: {host: orders, subset: new}
      fault: {delay: {percentage: {value: 0.1}, fixedDelay: 5s}}
    - match: [{authority: {exact: old.example}}]
      route: [{destination: {host: orders, subset: old}}]
    - match: [{uri: {prefix: /legacy}}]
      route: [{destination: {host: monolith}}]
    - name: canary
      route:
      - {destination: {host: orders, subset: old, port: {number: 80}}, weight: 75}
      - {destination: {host: orders, subset: new}, weight: 25}
      timeout: 1m30s
      retries: {attempts: 3, perTryTimeout: 0.5s, retryOn: "gateway-error,connect-failure,cancelled"}
      mirror: {host: orders, subset: new}
      mirrorPercentage: {value: 5}
      headers: {request: {set: {x-mesh: "on"}}}
- apiVersion: networking.istio.io/v1
  kind: VirtualService
  metadata: {name: edge}
  spec: {hosts: ["*"], gateways: [shop-gateway], http: [{route: [{destination: {host: web}}]}]}
---
apiVersion: networking.istio.io/v1alpha3
kind: DestinationRule
metadata: {name: orders}
spec:
  host: orders
  trafficPolicy:
    tls: {mode: ISTIO_MUTUAL}
    loadBalancer: {consistentHash: {httpHeaderName: x-user}}
    connectionPool: {tcp: {maxConnections: 50}, http: {http1MaxPendingRequests: 1}}
    outlierDetection: {consecutive5xxErrors: 7, interval: 5m, baseEjectionTime: 15m, maxEjectionPercent: 100}
  subsets:
  - {name: old, labels: {version: v1}}
  - {name: new, labels: {version: v2}}
