"""Refuses requests whose TLS options are stricter than what the host does.

The host always verifies the server and its name, with TLS 1.2 or 1.3. Options that relax this are
ignored. Ignoring one that tightens it would silently weaken the connection.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from typing import Any, NoReturn

from mz_sink.compat.ssl import Options, TLSVersion, VerifyFlags
from mz_sink.errors import Permanent
from mz_sink.exchanges import refuse

PUBLIC_ROOTS = 50
"""A bundle with this many certificates, such as certifi's, is a copy of the public roots."""
GRANT = "in the server's entry of `grants.http`"


def check(
    context: Any = None,
    *,
    ca_locations: Iterable[Any] = (),
    client_certificate: object = None,
    pins_identity: object = False,
    minimum_version: int | None = None,
) -> None:
    """Raises `Permanent` for an option that the host cannot honour."""
    locations = [*filter(None, ca_locations), *getattr(context, "ca_locations", ())]
    versions = (minimum_version, getattr(context, "minimum_version", None))
    if client_certificate or getattr(context, "has_client_certificate", False):
        _refuse("a client certificate", f"set `client_cert_file` and `client_key_file` {GRANT}")
    if not all(map(_is_public_bundle, locations)):
        _refuse("a custom certificate authority", f"set `ca_file` {GRANT}")
    if pins_identity:
        _refuse("a pinned fingerprint or host name", f"set `ca_file` {GRANT}")
    if (
        TLSVersion.TLSv1_3 in versions
        or TLSVersion.MAXIMUM_SUPPORTED in versions
        or getattr(context, "options", 0) & Options.OP_NO_TLSv1_2
    ):
        _refuse("TLS 1.3 or later", "require that version on the server")
    if getattr(context, "verify_flags", 0) & VerifyFlags.VERIFY_CRL_CHECK_LEAF:
        _refuse("revocation checks", "use short-lived certificates")


def _refuse(option: str, remedy: str) -> NoReturn:
    message = f"the sink asks for {option}, but the host does TLS: remove the option, and {remedy}"
    raise refuse(Permanent("tls-option", message))


def _is_public_bundle(location: Any) -> bool:
    """`location` is a path, or the certificates themselves."""
    if isinstance(location, bytes | bytearray):
        return False
    return _count_certificates(str(location)) >= PUBLIC_ROOTS


@cache
def _count_certificates(location: str) -> int:
    text = location
    with suppress(OSError, ValueError), open(location, encoding="latin-1") as file:
        text = file.read()
    return text.count("-----BEGIN CERTIFICATE-----")
