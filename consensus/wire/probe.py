"""Checks whether another member is running, without needing a running replica on this server.

An open port proves nothing: a proxy or a load balancer accepts connections for a member that is gone.
"""

from __future__ import annotations

import enum
import socket
import ssl

from cryptography import x509

from consensus import limits
from consensus.errors import MalformedMessage
from consensus.membership import Member
from consensus.raft.messages import encode
from consensus.wire.framing import FrameReader, frame
from consensus.wire.handshake import PROTOCOL_VERSION_MAX, Hello, decode
from consensus.wire.tls import member_uri

_CONNECT_TIMEOUT_S = 3.0
_NEWEST_INDEX = (1 << 63) - 1
"""The membership index that a probe claims to know: the highest possible.

Members answer a server that knows a newer membership, even one that they have removed.
"""


class Presence(enum.Enum):
    """What is at a member's address. SILENT accepts connections, but does not answer as that member."""

    ABSENT = enum.auto()
    SILENT = enum.auto()
    RUNS = enum.auto()


def probe(member: Member, *, cluster: str, node_id: str, recovered_at: int, secured: bool) -> Presence:
    """Returns whether `member` is running, unreachable, or accepts connections without identifying itself.

    Connects as `node_id`, and blocks while waiting for the member's certificate or handshake.
    """
    try:
        link = socket.create_connection((member.host, member.port), timeout=_CONNECT_TIMEOUT_S)
    except (OSError, UnicodeError):
        return Presence.ABSENT
    versions = 1, PROTOCOL_VERSION_MAX  # A member of any release must answer.
    hello = Hello(*versions, cluster, node_id, member.id, b"", _NEWEST_INDEX, recovered_at)
    with link:
        link.settimeout(limits.HANDSHAKE_TIMEOUT_S)
        try:
            runs = _shows(link, member_uri(cluster, member.id)) if secured else _answers(link, hello)
        except (OSError, MalformedMessage, ValueError, x509.ExtensionNotFound):
            runs = False
    return Presence.RUNS if runs else Presence.SILENT


def _shows(link: socket.socket, uri: str) -> bool:
    """Whether the other end holds the key of a certificate for `uri`.

    The issuer is not checked, because this server's CA files may be outdated. Only the TLS handshake is sent.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with context.wrap_socket(link) as secured:
        certificate = x509.load_der_x509_certificate(secured.getpeercert(binary_form=True) or b"")
    names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    return uri in names.get_values_for_type(x509.UniformResourceIdentifier)


def _answers(link: socket.socket, hello: Hello) -> bool:
    link.sendall(frame(encode(hello)))
    reader = FrameReader(limits.HANDSHAKE_SIZE_BYTES_MAX)
    while data := link.recv(limits.HANDSHAKE_SIZE_BYTES_MAX):
        for body in reader.feed(data):
            return decode(body).sender == hello.target
    return False
