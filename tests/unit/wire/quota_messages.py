"""The messages of shared limits and of polling programs, for the golden files."""

from __future__ import annotations

from ssgovern.wire.pb import model_pb2, polling_pb2, quota_pb2

KEY = model_pb2.ServiceKey(namespace="prod", group="default", service="orders")
REPORT = quota_pb2.ShareReport(limit=b"rule", demand=2_000_000, held=250_000, leaves=True)
GRANT = quota_pb2.ShareGrant(share=1, due=2, contended=True, cold=True, recovering=True)
PARTS = {
    "quota-shares-request": quota_pb2.SharesRequest(service=KEY, reports=[REPORT]),
    "quota-shares-response": quota_pb2.SharesResponse(grants=[GRANT]),
    "quota-shares-of-a-program": quota_pb2.SharesRequest(service=KEY, holder=b"program"),
    "quota-shares-by-holder": quota_pb2.SharesResponse(is_by_holder=True),
    "polling-programs-moved": polling_pb2.ProgramsMoved(
        programs=[polling_pb2.MovedProgram(session_id=b"program", serial=7)]
    ),
    "quota-grant-with-holders": quota_pb2.ShareGrant(
        share=1,
        holders=3,
    ),
    "quota-take-request": quota_pb2.TakeRequest(
        service=KEY,
        counter=b"key",
        calls_per_s=5.0,
        burst=10.0,
        wait_s=0.5,
        used=2.0,
        asked=7.0,
        share=0.25,
        taken=3,
    ),
    "quota-take-response": quota_pb2.TakeResponse(admitted=True, used=3.0, asked=8.0),
}
