"""Verifies and reads the calls that the hub makes to a service. No I/O."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote

from standardwebhooks import Webhook, WebhookVerificationError

from ._json import loads
from ._message import Message, from_envelope
from ._padding import clean
from ._participant import Branch, BranchCall


@dataclass(frozen=True)
class CheckBack:
    """The hub asks whether the transaction of a held message has committed."""

    message_id: str


class Verifier:
    def __init__(self, secrets: Sequence[str]) -> None:
        keys = ["".join(clean(secret).split()) for secret in secrets]
        if not keys or not all(re.fullmatch(r"(whsec_)?[A-Za-z0-9+/]{32,}={0,2}", key) for key in keys):
            raise ValueError(
                "Receiver(secret=...) needs the service's signing secret: base64 of at least 24 bytes"
            )
        self._webhooks = [Webhook(key) for key in keys]

    def read(self, headers: dict[str, str], body: bytes) -> Message | BranchCall | CheckBack:
        """Raises `WebhookVerificationError` unless the hub made this call. Header names are in lower case.

        The signature covers only the id, the time and the body, so these decide what the call is about.
        """
        self._verify(headers, body)
        signed_id = headers["webhook-id"]
        if ":" in signed_id:
            return _branch_call(signed_id, headers, loads(body or "{}"))
        if not body:
            return CheckBack(signed_id)
        envelope = loads(body)
        if "hub-signature" in headers:
            lines = [f"{name}:{headers[name]}\n" for name in sorted(headers) if name.startswith("ce-")]
            self._verify(headers | {"webhook-signature": headers["hub-signature"]}, "".join(lines).encode())
            envelope = _cloud_event(headers, envelope)
        # Content cannot pass for an envelope: its sender did not know the id.
        if not isinstance(envelope, dict) or envelope.get("id") != signed_id:
            raise WebhookVerificationError("Missing Hub-Signature")
        return from_envelope(_header_fields(headers) | envelope)

    def _verify(self, headers: dict[str, str], payload: bytes) -> None:
        for webhook in self._webhooks:
            try:
                webhook.verify(payload, headers, json_parse=False)
                return
            except WebhookVerificationError:
                if webhook is self._webhooks[-1]:
                    raise


def _header_fields(headers: dict[str, str]) -> dict[str, Any]:
    return {
        "traceparent": headers.get("traceparent"),
        "tracestate": headers.get("tracestate"),
        "snoozes": int(headers.get("hub-snoozes", 0)),
    }


def _branch_call(signed_id: str, headers: dict[str, str], body: dict[str, Any]) -> BranchCall:
    transaction_id, branch_id, phase = signed_id.split(":")
    branch = Branch(transaction_id, branch_id, body.get("metadata", {}), body.get("own_metadata", {}))
    return BranchCall(phase, branch, int(headers["hub-tx-epoch"]), headers["hub-tx-deadline"])


def _cloud_event(headers: dict[str, str], content: object) -> dict[str, Any]:
    event = {
        name.removeprefix("ce-"): unquote(value) for name, value in headers.items() if name.startswith("ce-")
    }
    return {
        "id": event["id"],
        "message_type": event["type"],
        "content": content,
        "sender_service": event["source"],
        "target_service": event.get("target"),
        "metadata": loads(event.get("metadata", "{}")),
        "created_at": event["time"],
        "attempt": int(event["attempt"]),
        "ordering_key": event.get("orderingkey"),
        "tenant": event.get("tenant"),
        # A service can ask for it in quotes.
        "idempotency_key": headers.get("idempotency-key", "").strip('"') or None,
        "topic": event.get("topic"),
        "publication_id": event.get("publicationid"),
        "schedule": {"name": event["schedule"], "scheduled_at": event["scheduledat"]}
        if "schedule" in event
        else None,
    }
