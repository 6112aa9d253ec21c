"""The messages of shared limits, with every field set, for the golden files."""

from __future__ import annotations

from ssgovern.wire.pb import model_pb2, quota_pb2

KEY = model_pb2.ServiceKey(namespace="prod", group="default", service="orders")
REPORT = quota_pb2.ShareReport(limit=b"rule", demand=2_000_000, held=250_000, leaves=True)
GRANT = quota_pb2.ShareGrant(share=1, due=2, holders=3, contended=True, cold=True, recovering=True)
PARTS = {
    "quota-shares-request": quota_pb2.SharesRequest(service=KEY, reports=[REPORT]),
    "quota-shares-response": quota_pb2.SharesResponse(grants=[GRANT]),
    "quota-take-request": quota_pb2.TakeRequest(
        service=KEY,
        counter=b"key",
        calls_per_s=5.0,
        burst=10.0,
        wait_s=0.5,
        used=2.0,
        asked=7.0,
        share=0.25,
        cold_calls=5.0,
        cold_s=1.0,
        taken=3,
    ),
    "quota-take-response": quota_pb2.TakeResponse(admitted=True, used=3.0, asked=8.0),
    "quota-report-with-usage": quota_pb2.ShareReport(limit=b"rule", unused_us=-5, rejected_us=6),
    "quota-grant-with-extra": quota_pb2.ShareGrant(share=1, extra_us=4),
    "quota-take-at-stand-in": quota_pb2.TakeRequest(
        stand_in=True, moved=True, full=True, ceiling=6
    ),
    "quota-take-after-silence": quota_pb2.TakeRequest(stand_in=True, silent_s=0.25),
    "quota-take-response-in-overload": quota_pb2.TakeResponse(overloaded=True, declined=True),
    "quota-report-with-vote": quota_pb2.ShareReport(limit=b"rule", asks=True, votes=True),
    "quota-grant-with-vote": quota_pb2.ShareGrant(share=1, asks=True, unused=-7),
    "quota-take-after-rejections": quota_pb2.TakeRequest(rejected=2.5),
    "quota-take-response-with-rejections": quota_pb2.TakeResponse(rejected=2.5),
}
