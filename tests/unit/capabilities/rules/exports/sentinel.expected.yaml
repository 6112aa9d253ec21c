# rule 4 (GET:http://stock/items/**): the limit has no warm-up: see balance.warmup in a call rule
# rule 5 (/search): left out: it depends on another resource (strategy relate or chain)
# rule 6 (getTemplate): left out: its resource is a name in the code, not a path or an RPC method: replace it by the path
# rule 9 (/items): turned off: in 'by', name the header or query parameter of its argument
# rule 9 (/items): not carried over: paramFlowItemList
# rule 10 (system): not carried over: highestCpuUsage; an adaptive limit protects a process
kind: limit
service: orders
rules:
- name: POST:/orders/{id}/pay
  match: {method: POST, path: '~/orders/[^/]+/pay'}
  rate: 5/10s
  burst: 1
  wait: 500ms
- name: /orders
  match: {path: /orders, caller: web}
  rate: 100/s
  shared: true
  alone: open
- name: /orders 2
  match:
    path: /orders
    caller: ['*', '!web']
  by: [caller]
  concurrency: 20
- name: /items
  match: {path: /items}
  on: false
  by: ['query:argument-0']
  rate: 5/s
  burst: 7
- {name: system maxThread, concurrency: 200}
---
kind: limit
service: stock
rules:
- name: GET:http://stock/items/**
  match: {caller: orders, method: GET, path: /items/*}
  at: caller
  rate: 50/s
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
  open-when: {ratio: 60%, of-at-least: 5, within: 10s}
  open-for: 10s
  longest: 10s
- name: /orders
  match: {path: /orders}
  level: method
  open-when: {ratio: 50%, of-at-least: 5, within: 1s}
  open-for: 5s
  longest: 5s
---
kind: switch
service: orders
rules:
- name: /admin/**
  on: true
  match:
    path: /admin/*
    caller: ['*', '!web', '!app']
  answer: {status: 403}
