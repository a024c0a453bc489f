"""examples/characters, started by its one command."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

import pytest

from message_hub import Hub
from support import PACKAGES, ROOT, USER_ENV, Process, http, kill, message_leader, until

CHARACTERS = "http://127.0.0.1:9101/characters"


def bag(character):
    return http.get(f"http://127.0.0.1:9103/bags/{character}")


def wallet(character):
    return http.get(f"http://127.0.0.1:9104/wallets/{character}")


def play(is_killed):
    """Renames a new character and buys items until after the kill. Returns its id, last name and items."""
    character = http.post(CHARACTERS, json={"name": "Ada", "role": "wizard"}).raise_for_status().json()
    assert character["sheet"] == {"strength": 8, "wisdom": 17}
    url = f"{CHARACTERS}/{character['id']}"
    until(lambda: bag(character["id"]).is_success and wallet(character["id"]).is_success)
    items, rounds = [], 0
    while not is_killed.is_set() or len(items) < 3:
        rounds += 1
        http.patch(url, json={"name": f"Ada {rounds}"}).raise_for_status()
        # The gold lasts for one sword. Ropes fill the bag after the kill.
        item = "rope" if is_killed.is_set() else "sword"
        status = http.post(f"{url}/purchases", json={"item": item}).status_code
        assert status in (200, 409)
        items += [item] if status == 200 else []
    return character["id"], f"Ada {rounds}", items


def assert_consistent(character, name, items):
    until(lambda: bag(character).json() == {"owner": name, "free_slots": 0, "items": items})
    gold = 100 - 60 * items.count("sword") - 5 * items.count("rope")
    assert gold >= 0
    until(lambda: wallet(character).json() == {"gold": gold, "reserved": 0})
    until(lambda: http.get(f"{CHARACTERS}/{character}/portrait").text.startswith("<svg"))


def buy_larger_bag(character):
    """Returns the order, once its saga has ended."""
    order = http.post(f"{CHARACTERS}/{character}/larger-bag").raise_for_status().json()["order"]
    url = f"http://127.0.0.1:9101/orders/{order}"
    until(lambda: http.get(url).json()["status"] != "open")
    return http.get(url).json()


def assert_only_the_first_larger_bag_is_paid(character):
    gold = wallet(character).json()["gold"]
    assert buy_larger_bag(character) == {"status": "completed", "reason": None}
    assert buy_larger_bag(character) == {"status": "compensated", "reason": "there is no larger bag"}
    assert (wallet(character).json()["gold"], bag(character).json()["free_slots"]) == (gold - 10, 2)


@pytest.mark.extended
def test_the_example_stays_consistent_while_the_leader_is_killed(tmp_path):
    folder = tmp_path / "characters"
    shutil.copytree(
        ROOT / "examples/characters", folder, ignore=shutil.ignore_patterns(".venv", "node_modules")
    )
    with Process([folder / "run", PACKAGES], tmp_path, USER_ENV) as example, ThreadPoolExecutor() as pool:
        example.expect("Ready", timeout=400)
        url, token, data = (
            example.expect(rf"{label}(\S+)")[1] for label in ["HUB_URL=", "HUB_TOKEN=", "logs: "]
        )
        hub = Hub("tester", url=url, token=token)
        # Its run at night would change the gold.
        hub.call("POST", "/schedules/nightly-wages/disable")
        is_killed = Event()
        players = [pool.submit(play, is_killed) for _ in range(4)]
        try:
            until(lambda: "sword" in bag(1).text)
            kill(message_leader(hub, Path(data))[1])
        finally:
            is_killed.set()
        for player in players:
            assert_consistent(*player.result())
        assert_only_the_first_larger_bag_is_paid(1)
        gold = wallet(1).json()["gold"]
        hub.call("POST", "/schedules/nightly-wages/run")
        until(lambda: wallet(1).json()["gold"] == gold + 5)
        assert hub.call("GET", "/dead-letters")["items"] == []
        example.terminate()
        example.wait(120)
        assert not Path(data).exists()
