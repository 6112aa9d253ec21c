# the starter obeys these rules. An application that keeps Sentinel instead obeys them once its data sources read the group SENTINEL_GROUP: APPLICATION-flow-rules and the like, or in a Spring Cloud Gateway APPLICATION-gw-flow and APPLICATION-gw-api-group; see rules check --java
# a resource with {name} or * now covers every path that fits; in Spring it covers only the route of that name, and no path that a more specific route serves
# a name in limitApp became the key 'origin'. Move the code of your RequestOriginParser into a LimitKey bean called origin, or in Python @ssgovern.limit_key("origin"). Until then these rules are not enforced. If it returns the calling service's name, match by 'caller' instead
# rule 4 (GET:http://stock/items/**): the limit has no warm-up: see balance.warmup in a call rule
# rule 5 (/search): left out: it depends on another resource (strategy relate or chain)
# rule 6 (getTemplate): it applies to the resource "getTemplate" of orders: @Guarded or @SentinelResource in Java, ssgovern.guard("getTemplate") in Python. If it is a route's id, the starter does not know it: pass the file with the gateway's routes too
# rule 7 (com.shop.Orders:place(java.lang.String)): taken for an RPC that orders serves: correct it if orders makes the call
# rule 7 (com.shop.Orders:place(java.lang.String)): the breaker is now in each governed caller that has none of its own for these calls, and stops no other caller
# a breaker on exceptions now counts 5xx, lost calls, and the failures that a service marks, such as an exception that its handler answers with 200. Unlike in Sentinel, a 4xx or a business exception does not count, unless failure.status or ssgovern.failures.record lists it
# rule 8 (/orders): the breaker is now in each governed caller that has none of its own for these calls, and stops no other caller
# rule 9 (/items): turned off: only a guarded method has arguments, counted from the first. In place of key:argument-0, name a header, a query parameter, or a key that the application supplies
# rule 10 (system): not carried over: highestCpuUsage; an adaptive limit protects a process
kind: limit
service: orders
rules:
- name: POST:/orders/{id}/pay
  match: {method: POST, path: '/orders/{id}/pay'}
  rate: 5/10s
  burst: 1
  wait: 500ms
- name: /orders
  match:
    path: /orders
    keys: {origin: web}
  rate: 100/s
  shared: true
  alone: open
- name: /orders 2
  match:
    path: /orders
    keys:
      origin: ['*', '!web']
  by: ['key:origin']
  concurrency: 20
- name: /items for 7
  on: false
  match:
    path: /items
    keys: {argument-0: '7'}
  rate: 10/s
  burst: 12
- name: /items
  match:
    path: /items
    keys:
      argument-0: ['*', '!7']
  by: ['key:argument-0']
  on: false
  rate: 5/s
  burst: 7
- {name: system maxThread, concurrency: 201}
- name: /admin/**
  match:
    path: [/admin, /admin/*]
    keys:
      origin: ['*', '!web', '!app']
  concurrency: 0
  answer: {status: 403}
---
kind: limit
service: stock
part: orders
rules:
- name: GET:http://stock/items/**
  match:
    caller: orders
    method: GET
    path: [/items, /items/*]
  at: caller
  rate: 50/s
---
kind: limit
service: getTemplate
part: orders
rules:
- name: getTemplate
  match: {caller: orders}
  at: caller
  rate: 10/s
---
kind: breaker
service: orders
rules:
- name: com.shop.Orders:place(java.lang.String)
  match: {rpc: com.shop.Orders/place}
  level: method
  failure:
    status: []
    errors: [timeout]
    slower-than: 300ms
  open-when: {ratio: 60.01%, of-at-least: 5, within: 10s}
  open-for: 10s
  longest: 10s
- name: /orders
  match: {path: /orders}
  level: method
  failure: {marked: true}
  open-when: {ratio: 50.01%, of-at-least: 5, within: 1s}
  open-for: 5s
  longest: 5s
