kind: route
service: orders
rules:
- name: testers
  match: {headers: {x-user: ["qa-*", "42"]}}
  to: {version: v2}
- name: canary
  split:
  - {to: {version: v1}, weight: 90}
  - {to: {version: v2}, weight: 10}
  sticky: header:x-user
---
kind: lane
name: gray
enter:
- {at: web, match: {headers: {x-tenant: acme}}}
- {at: web, share: 5%, sticky: "cookie:uid"}
---
kind: call
service: orders
rules:
- {match: {path: /reports/*}, timeout: 30s}
- {timeout: 800ms, attempt-timeout: 300ms, retry: {attempts: 3}}
---
kind: limit
service: orders
rules:
- {name: per user, by: "header:x-user", rate: 5/s, burst: 10}
- {name: reports, match: {caller: reports}, concurrency: 20, wait: 200ms}
- {name: process, adaptive: {median: 100ms}}
---
kind: breaker
service: payments
rules:
- level: service
  open-when: {ratio: 80%, of-at-least: 50}
  fallback: cheapest-plan
---
kind: switch
service: recommendations
rules:
- name: rush hour
  match: {caller: [web, app]}
  answer: {status: 200, json: []}
---
kind: alarm
service: "*"
rules:
- {name: errors, when: {metric: error-ratio, above: 5%, of-at-least: 50}, for: 1m}
