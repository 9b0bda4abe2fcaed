CREATE TABLE stock (remaining integer NOT NULL);
INSERT INTO stock VALUES (1000);

-- The buyer chooses the ID, which is the idempotency key.
CREATE TABLE orders (id text PRIMARY KEY, seat integer NOT NULL);

CREATE TABLE ticketing_fence (
    lock_key text PRIMARY KEY,
    domain   text NOT NULL,
    token    numeric(20, 0) NOT NULL
);
