apiVersion: networking.istio.io/v1beta1
kind: VirtualService
metadata: {name: orders, ownerReferences: [{apiVersion: flagger.app/v1beta1, kind: Canary}]}
spec:
  gateways: [istio-system/public, mesh]
  hosts: [shop.example.com, orders]
  http:
  - match: [{uri: {prefix: /}}]
    rewrite: {uri: /}
    retries: {attempts: 2, perTryTimeout: 2s, retryOn: "gateway-error,connect-failure,refused-stream"}
    route:
    - {destination: {host: orders-primary, port: {number: 8000}}, weight: 100}
    - {destination: {host: orders-canary, port: {number: 8000}}, weight: 0}
---
apiVersion: networking.istio.io/v1
kind: VirtualService
metadata: {name: stock}
spec:
  gateways: [public, mesh]
  hosts: [stock]
  http:
  - match: [{gateways: [public], uri: {prefix: /api}}]
    route: [{destination: {host: stock, subset: v1}}]
  - match: [{gateways: [mesh], headers: {end-user: {exact: ann}}}]
    fault: {delay: {percentage: {value: 100.0}, fixedDelay: 5s}}
    route: [{destination: {host: stock, subset: v1}}]
  - fault: {abort: {httpStatus: 555, percentage: {value: 100.0}}}
    route: [{destination: {host: stock, subset: v1}}]
  - route: [{destination: {host: stock, subset: v1}}]
---
apiVersion: networking.istio.io/v1
kind: DestinationRule
metadata: {name: stock}
spec:
  host: stock
  trafficPolicy: {loadBalancer: {simple: RANDOM}, tls: {mode: DISABLE}}
  subsets: [{name: v1, labels: {version: v1}}]
