"""Shows an operator's weight to Dubbo, which reads weights only from an instance's metadata."""

from __future__ import annotations

from ssgovern.wire.pb import model_pb2

_INTERFACE_KEY, _APPLICATION_KEY = "dubbo", "dubbo.metadata.revision"


def weight_for_dubbo(instance: model_pb2.Instance) -> dict[str, str]:
    """Return the metadata to add to an instance, which is none unless it is a Dubbo provider.

    It has a weight only if an operator has set one. Otherwise the provider's own settings apply.
    """
    is_application, is_set = _APPLICATION_KEY in instance.metadata, instance.own.HasField("weight")
    added = {}
    if is_application:
        # Dubbo does not notice that a key is gone, so a reset must also change a key that stays.
        added["ssg-weight-by"] = "operator" if is_set else "provider"
    if is_set and (is_application or _INTERFACE_KEY in instance.metadata):
        # Dubbo's weights are integers, and rounding must not take a provider out of traffic.
        added["weight"] = str(max(round(instance.weight), 1) if instance.weight else 0)
    return added
