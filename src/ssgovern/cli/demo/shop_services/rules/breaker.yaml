kind: breaker
service: payments
rules:
- name: bank outage
  level: service
  open-when: {in-a-row: 5}
  open-for: 2s
  longest: 5s
  fallback: pay-later
