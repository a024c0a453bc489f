"""Paints each new character. It pulls its jobs, so it needs no port, and a job can take hours."""

import hashlib
import time

from pydantic import BaseModel

from message_hub import Hub, Message, Receiver

hub = Hub(service="portrait")
receiver = Receiver()


class Character(BaseModel):
    id: int
    name: str


def paint(name: str) -> str:
    """A symmetric pattern that depends on the name. The delay stands for a real renderer."""
    time.sleep(3)
    digest = hashlib.sha256(name.encode()).digest()
    cells = [f"M{x} {y}h1v1h-1z" for x in range(5) for y in range(5) if digest[abs(x - 2) * 5 + y] % 2]
    shape = f'<path fill="#{digest[-3:].hex()}" d="{"".join(cells)}"/>'
    return f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 5 5">{shape}</svg>'


@receiver.on("character.created")
def created(message: Message[Character]) -> None:
    portrait = {"id": message.content.id, "svg": paint(message.content.name)}
    hub.send("character", "portrait.painted", portrait)


if __name__ == "__main__":
    hub.consume(receiver, concurrency=4)
