kind: route
service: catalog
rules:
- name: canary
  split:
  - {to: {version: v1}, weight: 90}
  - {to: {version: v2}, weight: 10}
  sticky: header:x-user
