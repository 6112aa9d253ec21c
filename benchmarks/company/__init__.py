"""The reference company: 1,000 services with their clients, items, rules, routes and alarms."""
