"""The words and addresses of alarms, for templates. Pure."""

from __future__ import annotations

from typing import NamedTuple

from ssgovern.bilingual import Language, Text
from ssgovern.capabilities.rules.console.routes import rules_url
from ssgovern.capabilities.telemetry.alarms import wording
from ssgovern.capabilities.telemetry.alarms.ledger import AlarmFacts, Bilingual
from ssgovern.model import DEFAULT_GROUP, ServiceKey


class AlarmWords(NamedTuple):
    """Describes alarms in one of the console's languages."""

    language: Language

    def __call__(self, alarm: AlarmFacts) -> str:
        """Format an alarm's latest value."""
        return "" if alarm.value is None else wording.amount_text(alarm.metric, alarm.value)

    def word(self, english: str) -> str:
        """Translate the name of a metric or of a kind of subject."""
        return wording.word_text(english, self.language)

    def place(self, alarm: AlarmFacts) -> str:
        """Name an alarm's service and subject."""
        return wording.place_text(alarm, self.language)

    def sentence(self, english: str) -> str:
        """Translate a stored problem or detail."""
        return wording.AlarmSentence.translate(english, self.language)

    def pick(self, text: Bilingual) -> str:
        """Return this language's form of a text."""
        return Text(*text).of(self.language)

    def page(self, alarm: AlarmFacts, at_ms: int = 0) -> str:
        """Return the address of an alarm's page."""
        return wording.alarm_path(alarm, at_ms)

    def rules(self, namespace: str, service: str) -> str:
        """Return the address of the rules of a service, or of `*`."""
        return rules_url(ServiceKey(namespace, DEFAULT_GROUP, service))
