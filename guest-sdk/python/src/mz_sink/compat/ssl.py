"""The `ssl` module of a component. The host does TLS, so a context only records its settings.

`mz_sink.transports.tls` refuses a request whose context is stricter than the host.
"""

from __future__ import annotations

import enum
from typing import Any, NamedTuple, NoReturn

from mz_sink.errors import no_sockets

# urllib3 warns about any other library, and refuses older versions.
OPENSSL_VERSION = "OpenSSL 3.0.0 (emulated: the host does TLS)"
OPENSSL_VERSION_INFO = (3, 0, 0, 0, 0)
OPENSSL_VERSION_NUMBER = 0x3000_0000
HAS_ALPN = HAS_ECDH = HAS_NEVER_CHECK_COMMON_NAME = HAS_SNI = HAS_TLSv1_2 = HAS_TLSv1_3 = True
HAS_NPN = HAS_PHA = HAS_PSK = HAS_SSLv2 = HAS_SSLv3 = HAS_TLSv1 = HAS_TLSv1_1 = False


class _SSLMethod(enum.IntEnum):
    PROTOCOL_TLS = PROTOCOL_SSLv23 = 2
    PROTOCOL_TLSv1 = 3
    PROTOCOL_TLSv1_1 = 4
    PROTOCOL_TLSv1_2 = 5
    PROTOCOL_TLS_CLIENT = 16
    PROTOCOL_TLS_SERVER = 17


class VerifyMode(enum.IntEnum):
    CERT_NONE = 0
    CERT_OPTIONAL = 1
    CERT_REQUIRED = 2


class VerifyFlags(enum.IntFlag):
    VERIFY_DEFAULT = 0
    VERIFY_CRL_CHECK_LEAF = 0x4
    VERIFY_CRL_CHECK_CHAIN = 0xC
    VERIFY_X509_STRICT = 0x20
    VERIFY_ALLOW_PROXY_CERTS = 0x40
    VERIFY_X509_TRUSTED_FIRST = 0x8000
    VERIFY_X509_PARTIAL_CHAIN = 0x80000


class Options(enum.IntFlag):
    OP_NO_SSLv2 = OP_SINGLE_DH_USE = OP_SINGLE_ECDH_USE = 0
    OP_LEGACY_SERVER_CONNECT = 0x4
    OP_IGNORE_UNEXPECTED_EOF = 0x80
    OP_NO_TICKET = 0x4000
    OP_NO_COMPRESSION = 0x2_0000
    OP_ENABLE_MIDDLEBOX_COMPAT = 0x10_0000
    OP_CIPHER_SERVER_PREFERENCE = 0x40_0000
    OP_NO_SSLv3 = 0x200_0000
    OP_NO_TLSv1 = 0x400_0000
    OP_NO_TLSv1_2 = 0x800_0000
    OP_NO_TLSv1_1 = 0x1000_0000
    OP_NO_TLSv1_3 = 0x2000_0000
    OP_NO_RENEGOTIATION = 0x4000_0000
    OP_ALL = 0x8000_0050


class SSLErrorNumber(enum.IntEnum):
    SSL_ERROR_SSL = 1
    SSL_ERROR_WANT_READ = 2
    SSL_ERROR_WANT_WRITE = 3
    SSL_ERROR_SYSCALL = 5
    SSL_ERROR_ZERO_RETURN = 6
    SSL_ERROR_EOF = 8


for _constants in (_SSLMethod, VerifyMode, VerifyFlags, Options, SSLErrorNumber):
    globals().update(_constants.__members__)


class TLSVersion(enum.IntEnum):
    MINIMUM_SUPPORTED = -2
    MAXIMUM_SUPPORTED = -1
    SSLv3 = 0x300
    TLSv1 = 0x301
    TLSv1_1 = 0x302
    TLSv1_2 = 0x303
    TLSv1_3 = 0x304


class Purpose(enum.Enum):
    SERVER_AUTH = "1.3.6.1.5.5.7.3.1"
    CLIENT_AUTH = "1.3.6.1.5.5.7.3.2"


class SSLError(OSError): ...


class SSLEOFError(SSLError): ...


class SSLSyscallError(SSLError): ...


class SSLWantReadError(SSLError): ...


class SSLWantWriteError(SSLError): ...


class SSLZeroReturnError(SSLError): ...


class SSLCertVerificationError(SSLError, ValueError): ...


CertificateError = SSLCertVerificationError


class SSLSocket:
    __init__ = no_sockets


class SSLObject:
    __init__ = no_sockets


class SSLSession:
    __init__ = no_sockets


class MemoryBIO:
    __init__ = no_sockets


class SSLContext:
    check_hostname = True
    hostname_checks_common_name = False
    maximum_version = TLSVersion.MAXIMUM_SUPPORTED
    minimum_version = TLSVersion.TLSv1_2
    options = Options.OP_ALL
    post_handshake_auth = False
    verify_flags = VerifyFlags.VERIFY_DEFAULT
    verify_mode = VerifyMode.CERT_REQUIRED

    ca_locations: tuple[Any, ...] = ()
    """The files, directories and data that were passed to `load_verify_locations`."""
    has_client_certificate = False

    def __init__(self, protocol: int = _SSLMethod.PROTOCOL_TLS_CLIENT) -> None:
        self.protocol = protocol

    def load_verify_locations(
        self, cafile: Any = None, capath: Any = None, cadata: Any = None
    ) -> None:
        self.ca_locations += tuple(filter(None, (cafile, capath, cadata)))

    def load_cert_chain(self, certfile: Any, keyfile: Any = None, password: Any = None) -> None:
        self.has_client_certificate = True

    def _ignore(self, *_: Any, **__: Any) -> None:
        """The host uses the system's roots, and only AEAD ciphers with forward secrecy."""

    load_default_certs = set_default_verify_paths = _ignore
    set_alpn_protocols = set_ciphers = set_ecdh_curve = _ignore

    def wrap_socket(self, *_: Any, **__: Any) -> NoReturn:
        no_sockets()

    wrap_bio = wrap_socket


def create_default_context(purpose: Purpose = Purpose.SERVER_AUTH, **locations: Any) -> SSLContext:
    context = SSLContext()
    context.load_verify_locations(**locations)
    return context


def _create_unverified_context(*_: Any, certfile: Any = None, **__: Any) -> SSLContext:
    """The host verifies the server regardless."""
    context = SSLContext()
    context.has_client_certificate = bool(certfile)
    return context


_create_default_https_context = create_default_context
_create_stdlib_context = _create_unverified_context
get_server_certificate = no_sockets


class DefaultVerifyPaths(NamedTuple):
    cafile: str | None = None
    capath: str | None = None
    openssl_cafile_env: str = "SSL_CERT_FILE"
    openssl_cafile: str = ""
    openssl_capath_env: str = "SSL_CERT_DIR"
    openssl_capath: str = ""


def get_default_verify_paths() -> DefaultVerifyPaths:
    return DefaultVerifyPaths()
