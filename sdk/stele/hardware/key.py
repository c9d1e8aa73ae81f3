"""An Ed25519 key whose private half stays in a PKCS#11 token."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final, NoReturn, TypeVar

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from stele.common.extras import install_advice
from stele.hardware.errors import HardwareKeyError, KeyRefused
from stele.hardware.token import module_of
from stele.hardware.uri import KeyUri

if TYPE_CHECKING:
    from pkcs11 import Session

T = TypeVar("T")

_ED25519: Final = bytes.fromhex("06032b6570")
"""The object identifier 1.3.101.112, in DER."""

_ED25519_NAMED: Final = b"\x13\x0cedwards25519"
"""The curve Ed25519 as a DER PrintableString, which PKCS#11 3.0 allows in place of the OID."""

SEED_MESSAGE: Final = b"stele: a secret that others derive from this key"
"""The message whose signature is the seed for secrets derived from a hardware key.

It cannot be mistaken for a signed note or a cosignature, because these end in a newline.
"""


class HardwareKey(Ed25519PrivateKey):
    """Signs in its token, and verifies every signature before returning it."""

    def __init__(self, uri: KeyUri, public_key: Ed25519PublicKey) -> None:
        """`uri` locates the key, `public_key` identifies it. Does not contact the token."""
        self.uri = uri
        self.failure: str | None = None
        """Why the last signature failed; None if it succeeded."""
        self._public_key = public_key
        self._seed: bytes | None = None

    @classmethod
    def open(cls, uri: KeyUri | str) -> HardwareKey:
        """The one key that a URI names. Blocks as `sign` does.

        Raises KeyUriInvalid, KeyRefused (also if it names none, or several) and TokenUnavailable.
        """
        uri = KeyUri.parse(uri) if isinstance(uri, str) else uri
        found = keys_in(uri)
        if len(found) != 1:
            what = "there is no such Ed25519 key" if not found else f"{len(found)} keys match; add id=…"
            raise KeyRefused(f"{uri.shown}: {what}")
        return found[0]

    @classmethod
    def create(cls, uri: KeyUri | str) -> HardwareKey:
        """Create a key in the token under the URI's label.

        It can never be exported. Blocks as `sign` does. Raises KeyUriInvalid, KeyRefused (also if there is
        such a key) and TokenUnavailable.
        """
        uri = KeyUri.parse(uri) if isinstance(uri, str) else uri
        label = uri.label
        if not label:
            raise KeyRefused("give the new key a label: object=LABEL")
        if keys_in(uri):
            raise KeyRefused(f"{uri.shown}: the key already exists")
        made_id = uri.id or hashlib.sha256(label.encode()).digest()[:8]
        _with_pkcs11(
            lambda: module_of(uri).call(uri, lambda session: _generate(session, label, made_id), writes=True)
        )
        return cls.open(replace(uri, id=made_id))

    def public_key(self) -> Ed25519PublicKey:
        return self._public_key

    def sign(self, data: Any) -> bytes:
        """Sign `data` in the HSM, and verify the signature.

        Blocks for `stele.hardware.token.CALL_TIMEOUT_S` at most: not for an event loop.

        Raises TokenUnavailable and KeyRefused.
        """
        message = bytes(data)
        try:
            signature = _with_pkcs11(
                lambda: module_of(self.uri).call(self.uri, lambda session: self._sign(session, message))
            )
            self._public_key.verify(signature, message)
        except HardwareKeyError as error:
            self.failure = str(error)
            raise
        except InvalidSignature as error:
            self.failure = (
                f"{self.uri.shown} made a signature that the expected public key does not verify: the token "
                "is faulty, or the key was replaced; compare it with the output of steled keys find"
            )
            raise KeyRefused(self.failure) from error
        self.failure = None
        return signature

    def _sign(self, session: Session, message: bytes) -> bytes:
        from pkcs11 import Attribute, Mechanism, ObjectClass

        found = list(session.get_objects({Attribute.CLASS: ObjectClass.PRIVATE_KEY, **_named(self.uri)}))
        if not found:
            raise KeyRefused(f"{self.uri.shown}: the token has no such key")
        signer: Any = found[0]  # pkcs11 chooses its class by the attributes requested.
        return bytes(signer.sign(message, mechanism=Mechanism.EDDSA))

    @property
    def seed(self) -> bytes | None:
        """Secret bytes from which to derive other secrets, since the private key cannot be read.

        None before `make_seed`.
        """
        return self._seed

    def make_seed(self) -> bytes:
        """Create the seed for derived secrets.

        It is a signature, which is deterministic (RFC 8032) and needs the key. Blocks as `sign` does. Raises
        as `sign` does, and KeyRefused for a token whose signatures vary.
        """
        made = self.sign(SEED_MESSAGE)
        if made != (self._seed or self.sign(SEED_MESSAGE)):
            raise KeyRefused(f"{self.uri.shown}: its signatures are not those of RFC 8032, which never vary")
        self._seed = made
        return made

    def private_bytes(self, *_: Any, **__: Any) -> NoReturn:
        raise KeyRefused(f"{self.uri.shown} does not leave its token")

    private_bytes_raw = private_bytes

    def __copy__(self) -> HardwareKey:
        return HardwareKey(self.uri, self._public_key)

    def __deepcopy__(self, memo: object) -> HardwareKey:
        return self.__copy__()


def keys_in(uri: KeyUri) -> list[HardwareKey]:
    """The Ed25519 keys that a URI matches, each with a URI of its own.

    Blocks as `HardwareKey.sign` does. Raises TokenUnavailable and KeyRefused.
    """
    return _with_pkcs11(lambda: module_of(uri).call(uri, lambda session: _listed(session, uri)))


def _listed(session: Session, uri: KeyUri) -> list[HardwareKey]:
    from pkcs11 import Attribute, KeyType, ObjectClass

    found = []
    wanted = {Attribute.CLASS: ObjectClass.PUBLIC_KEY, Attribute.KEY_TYPE: KeyType.EC_EDWARDS, **_named(uri)}
    for each in session.get_objects(wanted):
        if bytes(each[Attribute.EC_PARAMS]) in (_ED25519, _ED25519_NAMED):
            # Some tokens wrap the point in an OCTET STRING, others do not. The last 32 bytes are the same.
            public = Ed25519PublicKey.from_public_bytes(bytes(each[Attribute.EC_POINT])[-32:])
            own = replace(uri, label=each[Attribute.LABEL] or None, id=bytes(each[Attribute.ID]) or None)
            found.append(HardwareKey(own, public))
    return found


def _generate(session: Session, label: str, key_id: bytes) -> None:
    from pkcs11 import Attribute, KeyType, Mechanism

    parameters = session.create_domain_parameters(
        KeyType.EC_EDWARDS, {Attribute.EC_PARAMS: _ED25519}, local=True
    )
    parameters.generate_keypair(
        mechanism=Mechanism.EC_EDWARDS_KEY_PAIR_GEN,
        store=True,
        label=label,
        id=key_id,
        private_template={Attribute.SENSITIVE: True, Attribute.EXTRACTABLE: False},
    )


def _named(uri: KeyUri) -> dict[Any, Any]:
    from pkcs11 import Attribute

    label = {} if uri.label is None else {Attribute.LABEL: uri.label}
    return label if uri.id is None else {**label, Attribute.ID: uri.id}


def _with_pkcs11(work: Callable[[], T]) -> T:
    try:
        import pkcs11  # noqa: F401
    except ImportError as error:
        raise KeyRefused(f"keys in hardware need python-pkcs11: {install_advice('pkcs11')}") from error
    return work()
