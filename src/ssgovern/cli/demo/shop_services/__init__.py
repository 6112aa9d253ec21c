"""The five services of `ss-govern demo shop`, written as any user of the SDK would write them.

    web --+--> catalog (v1, and v2 as a canary) <--+--+
          +--> recommendations (slow) -------------+  |
          +--> orders --+-----------------------------+
                        +--> payments (failing)

An order is a saga over the databases of catalog, payments and orders.
No service contains an address, a retry or a limit: the demonstration publishes those in `rules/`.
Run one with `UVICORN_PORT=8000 uvicorn ssgovern.cli.demo.shop_services.web:app`.
"""
