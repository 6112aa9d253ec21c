# rule 2 (GET:http://pay.example.com): left out: pay.example.com is a host and not a service, so no rule governs it
# rule 3 (checkout): left out: its resource is a name in the code, not a path or an RPC method: replace it by the path
# rule 6 (GET:http://localhost:8080/slow): left out: localhost is a host and not a service, so no rule governs it
# rule 7 (system): not carried over: highestSystemLoad; an adaptive limit protects a process
# rule 8 (GET:/items): turned off: in 'by', name the header or query parameter of its argument
# rule 8 (GET:/items): not carried over: paramFlowItemList
kind: limit
service: web
rules:
- name: /cart
  match: {path: /cart}
  rate: 40/s
- name: system avgRt
  adaptive: {median: 80ms}
- name: GET:/items
  match: {method: GET, path: /items}
  on: false
  by: ['query:argument-0']
  rate: 10/s
---
kind: breaker
service: stock
rules:
- name: GET:http://stock/items/{id}
  match: {caller: web, method: GET, path: '~/items/[^/]+'}
  level: method
  failure:
    status: []
    errors: [timeout]
    slower-than: 250ms
  open-when: {ratio: 100%, of-at-least: 5, within: 1s}
  open-for: 10s
  longest: 10s
- name: GET:http://stock
  match: {caller: web, method: GET, path: /}
  level: method
  open-when: {ratio: 40%, of-at-least: 5, within: 1s}
  open-for: 20s
  longest: 20s
