kind: switch
service: recommendations
rules:
- name: rush-hour
  answer: {status: 200, json: []}
