# rule by parameter: left out its part 1: it compares with a parameter or an environment variable
# rule per user: not carried over: adjuster
# rule payments: not carried over: faultDetectConfig
# rule canary: only the first priority is kept: without it, calls go to any instance
# values are now compared with their case, which Polaris for Java ignores
kind: route
service: orders
rules:
- name: testers
  match:
    caller: web
    headers: {X-User: ~^qa-.*}
    query:
      env: ['!prod', '!pre']
  to: {version: '2.0'}
- name: canary all
  split:
  - to: {version: '1.10'}
    weight: 90
  - to: {version: '2.0'}
    weight: 10
---
kind: limit
service: orders
rules:
- name: per user
  match:
    path: /orders
    headers: {x-user: ~.*}
  by: ['header:x-user']
  shared: true
  alone: open
  rate: 5/s
- name: per user 2
  match:
    path: /orders
    headers: {x-user: ~.*}
  by: ['header:x-user']
  shared: true
  alone: open
  rate: 100/60s
---
kind: breaker
service: payments
rules:
- name: payments
  level: service
  failure:
    status: [5xx]
    slower-than: 800ms
  open-when: {ratio: 50%, of-at-least: 10, within: 30s, in-a-row: 10}
  open-for: 60s
  longest: 60s
  probe: {calls: 3}
  answer:
    status: 200
    headers: {x-fallback: '1'}
    body: later
---
kind: lane
name: gray
otherwise: baseline
enter:
- at: [web]
  match:
    any:
    - headers: {x-tenant: acme}
    - cookies: {uid: 1..100}
members:
  lane: [gray]
