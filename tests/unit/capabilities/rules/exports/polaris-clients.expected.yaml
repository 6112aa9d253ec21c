# rule console: left out its part 1: it applies to a random share of the calls: write a split
# rule 2: left out its part 1: it compares with a parameter or an environment variable
# rule 2: only the first priority is kept: without it, calls go to any instance
# rule 3: the custom argument tenant became a label of the caller, and all its values share one counter
# rule 4: the custom argument plan became a label of the caller
# rule codes: its return codes are no HTTP statuses: 5xx counts as a failure
# rule codes: not carried over: faultDetectConfig
# rule health: left out: it probes instances: add probe.http to the service's breaker rule
# values are now compared with their case, which Polaris for Java ignores
kind: route
service: orders
rules:
- name: console testers
  match:
    any:
    - caller: web
      headers: {x-env: test}
    - caller: web
      query: {env: test}
  to: {env: test}
- name: console rest
  match: {caller: web}
---
kind: route
service: stock
rules:
- match: {caller: web}
  otherwise: fail
  to: {version: v2}
- split:
  - to: {version: v2}
    weight: 100
  - to: {version: v2}
    weight: 100
---
kind: limit
service: stock
rules:
- match:
    rpc: '*/reserve'
    caller-labels: {tenant: ~.+}
  shared: true
  rate: 200/s
- match:
    rpc: '*/reserve'
    caller-labels: {tenant: ~.+}
  shared: true
  rate: 800/10s
- match:
    caller-labels: {plan: free}
    headers: {x-id: '~.*[0-9].*'}
  by: ['header:x-id']
  burst: 1
  wait: 1s
  rate: 1200/60s
---
kind: breaker
service: stock
rules:
- name: codes
  match: {path: ~.*/items/.*}
  level: method
  failure:
    status: [5xx]
  open-when: {in-a-row: 4}
  open-for: 30s
  longest: 30s
  probe: {calls: 3}
