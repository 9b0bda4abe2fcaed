"""Starts the test server. Import this module before the application creates its client.

If the application loads a `.env` file, skip that step in tests, because it could restore the real settings. If it passes
an address to `connect`, use `server.address` in its test settings.
"""

import os
import sys

if "locks" in sys.modules:  # use the full name of your client's module, such as "shop.locks"
    raise RuntimeError("import lock_server first: a client may already be using a real server")

from ticketing.testing import InProcessServer

server = InProcessServer()
for name in list(os.environ):
    if name.startswith("TICKETING_") and name != "TICKETING_SERVER_BIN":
        del os.environ[name]  # such as the secret and the TLS settings of a real server
os.environ["TICKETING_SERVERS"] = server.address
