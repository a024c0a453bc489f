COMMENT ON TABLE database_id IS 'Tells this database from any other.';
