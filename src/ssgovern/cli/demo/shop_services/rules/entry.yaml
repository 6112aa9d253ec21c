kind: entry
service: gateway
rules:
- {name: shop, match: {path: /*}, forward: web}
