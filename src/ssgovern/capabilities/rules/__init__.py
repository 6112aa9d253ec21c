"""Traffic rules (lanes, routes, calls, limits, breakers, switches) and their enforcement."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ssgovern.capability import Capability, LazyModule

if TYPE_CHECKING:
    import ssgovern.capabilities.rules.checking.documents
    import ssgovern.capabilities.rules.commands.consumers
    import ssgovern.capabilities.rules.commands.edits
    import ssgovern.capabilities.rules.commands.rules
    import ssgovern.capabilities.rules.console
    import ssgovern.capabilities.rules.doctor
    import ssgovern.capabilities.rules.http.operations
    import ssgovern.capabilities.rules.java.derived_items
    import ssgovern.capabilities.rules.java.dormancy
    import ssgovern.capabilities.rules.java.items
    import ssgovern.capabilities.rules.quota.metrics
    import ssgovern.capabilities.rules.quota.native
    import ssgovern.capabilities.rules.quota.service
    import ssgovern.capabilities.rules.restored_keys
    import ssgovern.capabilities.rules.review
    import ssgovern.sdk.rules.language.items

    here, language = ssgovern.capabilities.rules, ssgovern.sdk.rules.language
else:
    here, language = LazyModule(__name__), LazyModule("ssgovern.sdk.rules.language")


def _describe() -> Capability[here.quota.service.QuotaService, None]:
    return Capability(
        "rules",
        service=lambda: here.quota.service.QuotaService,
        operations=lambda: here.quota.native.OPERATIONS,
        metrics=lambda: here.quota.metrics.families,
        derived_items=lambda: here.java.derived_items.JavaItems,
        derives_item=lambda: here.java.items.JavaName.parse,
        console=lambda: here.console.CONSOLE,
        http=lambda: here.http.operations.OPERATIONS,
        doctor=lambda: here.doctor.check,
        revived_keys=lambda: here.restored_keys.revived_keys,
        commands={
            "rules": (
                lambda: here.commands.rules.rules,
                "Check, publish and explain traffic rules.",
            ),
            "consumers": (
                lambda: here.commands.consumers.consumers,
                "Make and revoke the API keys of a gateway's clients.",
            ),
            "switch": (lambda: here.commands.edits.switch, "Turn a service's switch on or off."),
        },
        item_mark="/ssg-rules.",
        item_format=lambda: here.checking.documents.FORMAT._replace(
            labels=here.java.dormancy.labels_for
        ),
        item_review=lambda: here.review.review,
        implied_rights=lambda: language.items.implied_rights,
    )


CAPABILITY = _describe()
