"""The names under which the OpenAPI document publishes request bodies.

Generated clients name their classes after these, so they stay when a class is renamed. A class
that is not listed is published under its own name.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, override

from pydantic.json_schema import GenerateJsonSchema, JsonSchemaValue

if TYPE_CHECKING:
    from pydantic_core.core_schema import ModelSchema

_PUBLISHED = {
    "CheckReportRequest": "CheckReportAsk",
    "ClusterSettingsRequest": "SettingsAsk",
    "ConfigDecisionRequest": "ConfigDecisionAsk",
    "ConfigPublishRequest": "ConfigAsk",
    "ConfigPurgeRequest": "ConfigPurgeAsk",
    "ConfigReleaseRequest": "ConfigReleaseAsk",
    "ConfigRestoreRequest": "ConfigRestoreAsk",
    "ConfigSecretRequest": "ConfigSecretAsk",
    "ConsumerRequest": "ConsumerAsk",
    "DrainRequest": "DrainAsk",
    "HealthCheckRequest": "HealthCheckAsk",
    "InstancePatchRequest": "PatchAsk",
    "InstanceRequest": "InstanceAsk",
    "ItemsPollRequest": "ItemsPollAsk",
    "NewInstanceRequest": "NewInstanceAsk",
    "NodeRequest": "NodeAsk",
    "PollRequest": "PollAllAsk",
    "PolledItemRequest": "PolledItemAsk",
    "PolledServiceRequest": "FollowedAsk",
    "RenewalBatchRequest": "RenewalsAsk",
    "RenewalRequest": "RenewalAsk",
    "RolloutApprovalRequest": "RolloutApprovalAsk",
    "RulesRequest": "RulesAsk",
    "ServiceCommandRequest": "ServiceCommandAsk",
    "ServiceRolloutRequest": "ServiceRolloutAsk",
    "ServicesPollRequest": "FollowAsk",
    "SettleRequest": "SettleAsk",
    "ShareLimitsRequest": "SharingAsk",
    "ShareReportRequest": "ShareReportAsk",
    "SilenceRequest": "SilenceAsk",
    "SwitchRequest": "SwitchAsk",
    "TakeQuotaRequest": "TakeAsk",
    "TransferRequest": "TransferAsk",
}


def schema_name(class_name: str) -> str:
    """Return the name under which a class is published."""
    return _PUBLISHED.get(class_name, class_name)


class PublishedSchemas(GenerateJsonSchema):
    """Generates JSON schemas whose keys and titles are the published names."""

    @override
    def normalize_name(self, name: str) -> str:
        return schema_name(super().normalize_name(name))

    @override
    def model_schema(self, schema: ModelSchema) -> JsonSchemaValue:
        generated = super().model_schema(schema)
        generated["title"] = schema_name(generated["title"])
        return generated
