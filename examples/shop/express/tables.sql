-- Runs at each start, as one transaction. A real service would use its migration tool.
SELECT pg_advisory_xact_lock(hashtext('shop tables'));

CREATE TABLE IF NOT EXISTS items (name text PRIMARY KEY, stock integer NOT NULL);
CREATE TABLE IF NOT EXISTS orders (id bigserial PRIMARY KEY, item text NOT NULL);
INSERT INTO items VALUES ('lamp', 20) ON CONFLICT DO NOTHING;

CREATE TABLE IF NOT EXISTS ticketing_fence (
    lock_key text PRIMARY KEY,
    domain   text NOT NULL,
    token    numeric(20, 0) NOT NULL
);
