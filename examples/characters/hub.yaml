label: characters

topics: [characters, maintenance]

services:
  character:
    url: http://127.0.0.1:9101/hub
    signing_secret: { env: CHARACTER_SECRET }
    subscriptions:
      maintenance: {}

  rules:
    url: http://127.0.0.1:9102/hub
    signing_secret: { env: RULES_SECRET }

  inventory:
    url: http://127.0.0.1:9103/hub
    signing_secret: { env: INVENTORY_SECRET }
    subscriptions:
      characters: {}
      maintenance: {}

  wallet:
    url: http://127.0.0.1:9104/hub
    signing_secret: { env: WALLET_SECRET }
    subscriptions:
      characters: { message_types: [character.created] }
      maintenance: {}

  portrait:
    delivery: { mode: pull }
    subscriptions:
      characters: { message_types: [character.created] }

schedules:
  nightly-prune:
    cron: "30 2 * * *"
    time_zone: Europe/Berlin
    message: { sender_service: character, topic: maintenance, message_type: records.prune, content: {} }
