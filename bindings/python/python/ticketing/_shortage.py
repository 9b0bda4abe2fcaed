"""Reports a lack of threads or file descriptors in this layer like one in the core."""

import contextlib
from collections.abc import Generator

from ._errors import TicketClientCapacity, TicketError


@contextlib.contextmanager
def reporting_shortage(action: str) -> Generator[None]:
    """Raises `TicketClientCapacity` if the body cannot `action`, such as "start a thread"."""
    try:
        yield
    except TicketError:
        raise
    except (OSError, RuntimeError) as error:
        raise TicketClientCapacity(f"cannot {action}: {error}") from error
