"""Makes content that compresses like real JSON: repeated names, with random ids, prices and times."""

import json
from datetime import datetime, timedelta
from random import Random
from uuid import UUID

LINE_BYTES = 215
WORDS = "blue cotton shirt large steel bottle oak table lamp cable black leather case small winter jacket"


def encode(value: object) -> bytes:
    return json.dumps(value, separators=(",", ":")).encode()


def orders(size: int) -> list[object]:
    """Returns orders of about `size` bytes, the same ones in every run."""
    random = Random(size)
    lines = max(1, round(size / LINE_BYTES))
    return [{"id": random_id(random), "lines": [order_line(random) for _ in range(lines)]} for _ in range(16)]


def random_id(random: Random) -> str:
    return str(UUID(bytes=random.randbytes(16), version=4))


def order_line(random: Random) -> object:
    return {
        "id": random_id(random),
        "sku": f"SKU-{random.randrange(1_000_000)}",
        "title": " ".join(random.choices(WORDS.split(), k=4)),
        "quantity": random.randint(1, 5),
        "price": {"amount": random.randrange(100_000) / 100, "currency": "EUR"},
        "status": random.choice(["reserved", "shipped"]),
        "updated_at": (datetime(2026, 1, 1) + timedelta(days=random.uniform(0, 12))).isoformat(),
    }
