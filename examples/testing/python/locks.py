"""A module-level client, which reads the environment when it is imported."""

import ticketing

broker = ticketing.from_env()
