kind: alarm
service: orders
rules:
- name: errors
  when: {metric: error-ratio, above: 20%, over: 10s}
  for: 0s
  clear-after: 10s
- {name: down, when: {metric: instances, below: 1}}
