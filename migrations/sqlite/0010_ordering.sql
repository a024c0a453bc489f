-- The columns and the index of version 0.3. Not a migration: they are null for a plain message, and earlier versions ignore them.
ALTER TABLE messages ADD COLUMN ordering_key TEXT;
ALTER TABLE messages ADD COLUMN extras TEXT;
ALTER TABLE deliveries ADD COLUMN ordering_key TEXT;
ALTER TABLE deliveries ADD COLUMN place INTEGER;
ALTER TABLE deliveries ADD COLUMN own_due INTEGER;
CREATE INDEX deliveries_key ON deliveries (target, ordering_key, place) WHERE ordering_key IS NOT NULL;
