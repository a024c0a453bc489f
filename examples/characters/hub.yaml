label: characters

topics: [characters]

services:
  character:
    url: http://127.0.0.1:9101/hub
    signing_secret: { env: CHARACTER_SECRET }

  rules:
    url: http://127.0.0.1:9102/hub
    signing_secret: { env: RULES_SECRET }

  inventory:
    url: http://127.0.0.1:9103/hub
    signing_secret: { env: INVENTORY_SECRET }
    subscriptions:
      characters: {}

  wallet:
    url: http://127.0.0.1:9104/hub
    signing_secret: { env: WALLET_SECRET }
    subscriptions:
      characters: { message_types: [character.created] }

  portrait:
    delivery: { mode: pull }
    subscriptions:
      characters: { message_types: [character.created] }

schedules:
  nightly-wages:
    cron: "30 2 * * *"
    time_zone: Europe/Berlin
    message: { sender_service: character, target_service: wallet, message_type: wages.pay, content: 5 }
