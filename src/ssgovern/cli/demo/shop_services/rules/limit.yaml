kind: limit
service: web
rules:
- name: per user
  match: {path: /products}
  by: header:x-user
  rate: 5/s
  burst: 10
