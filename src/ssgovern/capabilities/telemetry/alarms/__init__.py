"""Alarms: one collector evaluates the rules of kind `alarm`, sends messages and sets switches.

`ledger.py` defines what is stored. The modules `machine`, `readings`, `delivery.outbox` and
`delivery.messages` are pure, and `collector/alarms/evaluator.py` drives them. `operations.py` is
the part that runs in nodes. The controller also sends the cluster's own findings: start at
`findings/notifier.py`.
"""

from __future__ import annotations

from ssgovern.model import DEFAULT_GROUP, ServiceKey
from ssgovern.model.names import SYSTEM_NAMESPACE

LEDGER = ServiceKey(SYSTEM_NAMESPACE, DEFAULT_GROUP, "ssg-alarms/ledger")
SILENCES = LEDGER._replace(service="ssg-alarms/silences")
NOTICES = LEDGER._replace(service="ssg-alarms/notices")
FINDINGS = LEDGER._replace(service="ssg-alarms/findings")
ALARM_MARK, SWITCH_MARK = "/ssg-rules.alarm.", "/ssg-rules.switch."
"""The evaluator reads the configuration items whose names contain one of these strings."""
