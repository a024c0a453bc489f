-- A hash of the sender and the tenant, which a release or a replay copies to `deliveries`. Version 0.5 leaves it at 0.
ALTER TABLE messages ADD COLUMN flow bigint NOT NULL DEFAULT 0;
