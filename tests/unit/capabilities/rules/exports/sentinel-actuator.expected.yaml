# the starter obeys these rules. An application that keeps Sentinel instead obeys them once its data sources read the group SENTINEL_GROUP: APPLICATION-flow-rules and the like, or in a Spring Cloud Gateway APPLICATION-gw-flow and APPLICATION-gw-api-group; see rules check --java
# rule 3 (checkout): it applies to the resource "checkout" of web: @Guarded or @SentinelResource in Java, ssgovern.guard("checkout") in Python. If it is a route's id, the starter does not know it: pass the file with the gateway's routes too
# a resource with {name} or * now covers every path that fits; in Spring it covers only the route of that name, and no path that a more specific route serves
# a breaker on exceptions now counts 5xx, lost calls, and the failures that a service marks, such as an exception that its handler answers with 200. Unlike in Sentinel, a 4xx or a business exception does not count, unless failure.status or ssgovern.failures.record lists it
# rule 6 (GET:http://localhost:8080/slow): left out: localhost is an address and not a name, so no rule governs it
# rule 7 (system): not carried over: highestSystemLoad; an adaptive limit protects a process
# rule 7 (system): avgRt became an adaptive limit, which keeps the median and not the mean
# rule 8 (GET:/items): turned off: only a guarded method has arguments, counted from the first. In place of key:argument-0, name a header, a query parameter, or a key that the application supplies
kind: limit
service: web
rules:
- name: /cart
  match: {path: /cart}
  rate: 40/s
- name: system avgRt
  adaptive: {median: 80ms}
- name: GET:/items for vip
  on: false
  match:
    method: GET
    path: /items
    keys: {argument-0: vip}
  rate: 100/s
- name: GET:/items
  match:
    method: GET
    path: /items
    keys:
      argument-0: ['*', '!vip']
  by: ['key:argument-0']
  on: false
  rate: 10/s
---
kind: limit
service: pay.example.com
part: web
rules:
- name: GET:http://pay.example.com
  match: {caller: web, method: GET}
  at: caller
  concurrency: 0
---
kind: limit
service: checkout
part: web
rules:
- name: checkout
  match: {caller: web}
  at: caller
  rate: 5/s
---
kind: breaker
service: stock
part: web
rules:
- name: GET:http://stock/items/{id}
  match: {caller: web, method: GET, path: '/items/{id}'}
  level: method
  failure:
    status: []
    errors: [timeout]
    slower-than: 250ms
  order: -1
  open-when: {ratio: 100%, of-at-least: 5, within: 1s}
  open-for: 10s
  longest: 10s
- name: GET:http://stock
  match: {caller: web, method: GET}
  level: service
  failure: {marked: true}
  order: -1
  open-when: {ratio: 40.01%, of-at-least: 5, within: 1s}
  open-for: 20s
  longest: 20s
