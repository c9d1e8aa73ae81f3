"""URIs of PKCS#11, which are read without a token."""

import pytest

from stele.hardware import KeyUri, KeyUriInvalid


@pytest.mark.parametrize(
    ("uri", "message"),
    [
        ("file:key.pem", "does not begin"),
        ("pkcs11:object=log", "module-path is missing"),
        ("pkcs11:object=log?module-path=/m.so&pin-value=1234", "does not belong in a URI"),
        ("pkcs11:object=log?module-path=/m.so&pin-source=1234", "give file:PATH or env:NAME"),
        ("pkcs11:object?module-path=/m.so", "name=value"),
        ("pkcs11:object=%zz?module-path=/m.so", "percent-encoded"),
        ("pkcs11:object=a;object=b?module-path=/m.so", "twice"),
        ("pkcs11:colour=red?module-path=/m.so", "not a supported attribute"),
    ],
)
def test_a_uri_that_cannot_work_is_refused(uri: str, message: str) -> None:
    with pytest.raises(KeyUriInvalid, match=message) as refused:
        KeyUri.parse(uri)
    assert "1234" not in str(refused.value)


def test_a_uri_is_written_as_it_was_read() -> None:
    uri = KeyUri(module_path="/m.so", token="a b;c", label="ü", id=b"\0\x7f", pin_source="file:/etc/pin")
    assert KeyUri.parse(str(uri)) == uri
