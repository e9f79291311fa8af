"""A TLS proxy in front of a server, with certificates that a test can renew."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from typing import Any

import redis

from support.processes import read_program
from support.servers import Server, free_port
from support.waiting import PATIENCE

# A proxy, because not every server is built with TLS. It requires a client certificate.
PROXY = read_program("tls_proxy")


class Encrypted:
    """A server behind TLS, with an authority and certificates of its own."""

    def __init__(self, server: Server, place: Path) -> None:
        self.port = free_port()
        self.place = place
        self._command = [sys.executable, "-c", PROXY, str(self.port), str(server.port), str(place)]
        self.start()

    def start(self, *reissue: str) -> None:
        """`reissue`: an openssl command that replaces one of the new certificates."""
        self._certify()
        if reissue:
            _openssl(self.place, *reissue)
        self._process = subprocess.Popen(self._command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL)
        assert self._process.stdout is not None
        assert self._process.stdout.readline().strip() == b"ready"

    def signal(self, number: int) -> None:
        self._process.send_signal(number)

    def end(self) -> None:
        self._process.kill()
        self._process.communicate()

    def files(self, *without: str) -> dict[str, str]:
        """What a client is told."""
        files = {"ssl_certfile": "client.pem", "ssl_keyfile": "client.key", "ssl_ca_certs": "ca.pem"}
        return {name: str(self.place / file) for name, file in files.items() if name not in without}

    def client(self, host: str = "127.0.0.1", **settings: Any) -> redis.StrictRedis:
        return redis.StrictRedis(host=host, port=self.port, db=1, ssl=True, **settings)

    def _certify(self) -> None:
        certify(self.place)


def certify(place: Path, hosts: str = "DNS:localhost,IP:127.0.0.1") -> None:
    """Writes a new authority into `place`, and its certificates for a server and a client."""
    new = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    authority = ["-addext", "keyUsage=critical,keyCertSign,cRLSign", "-keyout", "ca.key", "-out", "ca.pem"]
    _openssl(place, "req", "-x509", *new, *authority, "-days", "2", "-subj", "/CN=ca")
    (place / "ext").write_text(f"subjectAltName={hosts}\nbasicConstraints=CA:FALSE\nauthorityKeyIdentifier=keyid\n")
    for name in ("server", "client"):
        _openssl(place, "req", *new, "-keyout", f"{name}.key", "-out", f"{name}.csr", "-subj", f"/CN={name}")
        sign = ["-CA", "ca.pem", "-CAkey", "ca.key", "-CAcreateserial", "-days", "2", "-extfile", "ext"]
        _openssl(place, "x509", "-req", "-in", f"{name}.csr", *sign, "-out", f"{name}.pem")


def _openssl(place: Path, *words: str) -> None:
    subprocess.run(["openssl", *words], check=True, capture_output=True, cwd=place, timeout=PATIENCE)
