"""Warns about TLS options that are stricter than what the host does.

The host always verifies the server and its name, with TLS 1.2 or 1.3. A library's options have no
effect. They are no error, because the operator may have set the same in the grant.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from typing import Any

from mz_sink import host
from mz_sink.compat.ssl import Options, TLSVersion, VerifyFlags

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
    """Logs each option that the host cannot honour."""
    locations = [*filter(None, ca_locations), *getattr(context, "ca_locations", ())]
    versions = (minimum_version, getattr(context, "minimum_version", None))
    if client_certificate or getattr(context, "has_client_certificate", False):
        _warn_once("a client certificate", f"set `client_cert_file` and `client_key_file` {GRANT}")
    if not all(map(_is_public_bundle, locations)):
        _warn_once("a custom certificate authority", f"set `ca_file` {GRANT}")
    if pins_identity:
        _warn_once("a pinned fingerprint or host name", f"set `ca_file` {GRANT}")
    if (
        TLSVersion.TLSv1_3 in versions
        or TLSVersion.MAXIMUM_SUPPORTED in versions
        or getattr(context, "options", 0) & Options.OP_NO_TLSv1_2
    ):
        _warn_once("TLS 1.3 or later", "require that version on the server")
    if getattr(context, "verify_flags", 0) & VerifyFlags.VERIFY_CRL_CHECK_LEAF:
        _warn_once("revocation checks", "use short-lived certificates")


@cache
def _warn_once(option: str, remedy: str) -> None:
    message = f"the sink asks for {option}, which is ignored because the host does TLS: {remedy}"
    if log := host.present.get("log"):
        log.emit("warn", message, [("warning", "tls-option")])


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
