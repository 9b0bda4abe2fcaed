CREATE TABLE orders (id integer PRIMARY KEY, day date NOT NULL, price numeric NOT NULL);
INSERT INTO orders VALUES (1, current_date - 1, 30), (2, current_date - 1, 12.50), (3, current_date, 99);

-- One row per completed day.
CREATE TABLE takings (day date PRIMARY KEY, orders integer NOT NULL, total numeric NOT NULL);

CREATE TABLE IF NOT EXISTS ticketing_fence (
    lock_key text PRIMARY KEY,
    domain   text NOT NULL,
    token    numeric(20, 0) NOT NULL
);
