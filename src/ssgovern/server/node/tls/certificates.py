"""Parses X.509 certificates, and generates a test CA and certificates signed by it.

Uses no socket, configuration or clock: the caller passes the time. Invariants: generated
certificates are strictly valid (RFC 5280: key usages, key identifiers, names) and use ECDSA over
P-256; the CA cannot sign another CA; keys are written unencrypted, readable only by their owner.
"""

from __future__ import annotations

import datetime
import ipaddress
import os
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from ssgovern.errors import InvalidArgumentError

CA_DAYS = 3650
LEAF_DAYS = 397
"""The longest validity that all common clients accept."""
_SKEW = datetime.timedelta(minutes=10)
"""Certificates are backdated by this much, because other machines' clocks may be behind."""


class CertificateFields(NamedTuple):
    """The parsed fields of one certificate."""

    subject: str
    issuer: str
    names: tuple[str, ...]
    """Subject alternative names: host names and IP addresses."""
    not_before: datetime.datetime
    not_after: datetime.datetime
    is_ca: bool
    usages: tuple[str, ...]
    """Extended key usages, such as `server` and `client`; empty if unrestricted."""
    sha256: str
    pem: str


class CertifiedKey(NamedTuple):
    """A certificate and its key, in PEM form."""

    cert: bytes
    key: bytes


# --- reading -------------------------------------------------------------------------------


def read_certificates(path: str) -> list[CertificateFields]:
    """Parse all certificates in a PEM file, in order. Raises InvalidArgumentError."""
    try:
        text = Path(path).read_bytes()
    except OSError as error:
        raise InvalidArgumentError(f"{path}: cannot be read: {error.strerror or error}") from None
    return parse_certificates(text, path)


def parse_certificates(text: bytes, source: str) -> list[CertificateFields]:
    """Parse PEM certificates. Raises InvalidArgumentError."""
    try:
        return [_facts(certificate) for certificate in x509.load_pem_x509_certificates(text)]
    except ValueError:
        raise InvalidArgumentError(f"{source}: contains no valid PEM certificate") from None


def _facts(certificate: x509.Certificate) -> CertificateFields:
    extensions = certificate.extensions
    names: list[str] = []
    usages: list[str] = []
    is_ca = False
    for extension in extensions:
        value = extension.value
        if isinstance(value, x509.SubjectAlternativeName):
            names += value.get_values_for_type(x509.DNSName)
            names += map(str, value.get_values_for_type(x509.IPAddress))
        elif isinstance(value, x509.ExtendedKeyUsage):
            known = {
                ExtendedKeyUsageOID.SERVER_AUTH: "server",
                ExtendedKeyUsageOID.CLIENT_AUTH: "client",
            }
            usages += [known.get(usage, usage.dotted_string) for usage in value]
        elif isinstance(value, x509.BasicConstraints):
            is_ca = value.ca
    return CertificateFields(
        certificate.subject.rfc4514_string(),
        certificate.issuer.rfc4514_string(),
        tuple(names),
        certificate.not_valid_before_utc,
        certificate.not_valid_after_utc,
        is_ca,
        tuple(usages),
        certificate.fingerprint(hashes.SHA256()).hex(),
        certificate.public_bytes(serialization.Encoding.PEM).decode("ascii"),
    )


# --- generating ----------------------------------------------------------------------------


def make_ca(name: str, now: datetime.datetime, days: int = CA_DAYS) -> CertifiedKey:
    """Generate a CA that can sign only leaf certificates."""
    key = ec.generate_private_key(ec.SECP256R1())
    subject = _name(name)
    builder = _builder(subject, subject, key.public_key(), now, now + datetime.timedelta(days=days))
    certificate = (
        builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(_key_usage(signs_certificates=True), critical=True)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()), critical=False
        )
        .sign(key, hashes.SHA256())
    )
    return _to_pem(certificate, key)


def issue(
    ca: CertifiedKey,
    name: str,
    hosts: Sequence[str],
    now: datetime.datetime,
    *,
    server: bool,
    days: int = LEAF_DAYS,
) -> CertifiedKey:
    """Issue a client or node certificate, signed by a CA from `make_ca`.

    A node certificate also permits client authentication, because nodes dial each other. Raises
    InvalidArgumentError.
    """
    ca_cert, ca_key = _signer(ca)
    key = ec.generate_private_key(ec.SECP256R1())
    ends = min(now + datetime.timedelta(days=days), ca_cert.not_valid_after_utc)
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
    if server:
        usages.insert(0, ExtendedKeyUsageOID.SERVER_AUTH)
    builder = (
        _builder(_name(name), ca_cert.subject, key.public_key(), now, ends)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(_key_usage(signs_certificates=False), critical=True)
        .add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(
                ca_cert.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
            ),
            critical=False,
        )
    )
    if hosts:
        builder = builder.add_extension(
            x509.SubjectAlternativeName([_general_name(host) for host in hosts]), critical=False
        )
    return _to_pem(builder.sign(ca_key, hashes.SHA256()), key)


def _signer(ca: CertifiedKey) -> tuple[x509.Certificate, ec.EllipticCurvePrivateKey]:
    """Return the key and its certificate. During a change of the CA, the file holds several."""
    try:
        key = serialization.load_pem_private_key(ca.key, None)
        certificates = x509.load_pem_x509_certificates(ca.cert)
    except ValueError, TypeError:
        raise InvalidArgumentError("ca.pem or ca.key is not an unencrypted PEM file") from None
    matching = [
        certificate for certificate in certificates if certificate.public_key() == key.public_key()
    ]
    if not matching:
        raise InvalidArgumentError(
            "ca.key is not the key of any certificate in ca.pem, so no client would accept what it"
            " signs: after a change of the CA, replace both files"
        )
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise InvalidArgumentError("ca.key is not an EC key: issue certificates with your own CA")
    return max(matching, key=lambda certificate: certificate.not_valid_after_utc), key


def write_pem(made: CertifiedKey, cert: Path, key: Path) -> None:
    """Write the certificate and key files. Raises OSError (FileExistsError if one exists)."""
    for path, text, mode in ((key, made.key, 0o600), (cert, made.cert, 0o644)):
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
        with os.fdopen(descriptor, "wb") as file:
            file.write(text)


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    public_key: ec.EllipticCurvePublicKey,
    now: datetime.datetime,
    ends: datetime.datetime,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(public_key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _SKEW)
        .not_valid_after(ends)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(public_key), critical=False)
    )


def _name(name: str) -> x509.Name:
    if not name or len(name) > 64 or not name.isprintable():
        raise InvalidArgumentError(f"{name!r}: expected 1 to 64 printable characters")
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host.strip("[]")))
    except ValueError:
        pass
    # A trailing dot is valid in DNS but not in a certificate (RFC 5280).
    host = host.removesuffix(".")
    labels = host.removeprefix("*.").split(".")
    if not all(
        label and len(label) <= 63 and label.isascii() and label.replace("-", "").isalnum()
        for label in labels
    ):
        raise InvalidArgumentError(f"{host!r}: expected the name or the address of a host")
    return x509.DNSName(host)


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )


def _to_pem(certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> CertifiedKey:
    return CertifiedKey(
        certificate.public_bytes(serialization.Encoding.PEM),
        key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        ),
    )
