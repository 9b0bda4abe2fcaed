"""Conversion of client settings to the types of the extension module."""

import os
from typing import Any

from ._errors import TicketInvalidInput
from ._types import TlsOptions


def to_tls(tls: Any) -> tuple[str | None, bytes | None, str | None, bool, str | None, str | None] | None:
    if not tls:
        return None
    options = TlsOptions() if tls is True else tls
    if not isinstance(options, TlsOptions):
        raise TypeError(f"tls must be a bool or a TlsOptions, not {type(tls).__name__}")
    ca_file = to_path("ca_file", options.ca_file)
    ca_pem = to_bytes("ca_pem", options.ca_pem)
    cert_file, key_file = to_path("cert_file", options.cert_file), to_path("key_file", options.key_file)
    return ca_file, ca_pem, options.server_name, options.dangerously_accept_any_certificate, cert_file, key_file


def to_path(name: str, value: str | os.PathLike[str] | None) -> str | None:
    try:
        return None if value is None else os.fsdecode(value)
    except TypeError:
        raise TypeError(f"{name} must be a path, not {type(value).__name__}") from None


def to_bytes(name: str, value: str | bytes | None) -> bytes | None:
    if not isinstance(value, str):
        return value
    try:
        return value.encode()
    except UnicodeEncodeError:
        # Do not chain the `UnicodeEncodeError`, which contains the secret.
        raise TicketInvalidInput(f"{name} is not valid Unicode: it contains a lone surrogate") from None
