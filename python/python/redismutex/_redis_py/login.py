"""Reads a client's username and password as the client sends them."""

from __future__ import annotations

from dataclasses import dataclass
from importlib import import_module
from typing import Any, Optional


@dataclass(frozen=True)
class LoginEncoding:
    """How the connections of a package, such as `redis.asyncio`, encode a login."""

    package: str
    encoding: str
    errors: str

    @classmethod
    def of(cls, module: str, settings: dict[str, Any]) -> LoginEncoding:
        """`module`: that of the client's pool. `settings`: those of its connections."""
        package = module.rpartition(".")[0]
        return cls(package, settings.get("encoding") or "utf-8", settings.get("encoding_errors") or "strict")

    def login(self, settings: dict[str, Any]) -> tuple[Optional[str], Optional[str]]:
        return self.text(settings.get("username")), self.text(settings.get("password"))

    def text(self, value: object) -> Optional[str]:
        """The text whose UTF-8 is what the client sends for `value`, which may also be bytes, or a
        number from a config file. Raises `UnicodeError` if there is no such text."""
        if not value:
            return None
        if isinstance(value, (bytes, bytearray, memoryview)):
            return bytes(value).decode()
        if self.encoding == "utf-8":
            return str(value).encode(errors=self.errors).decode()
        # Only a connection knows, because one that packs with hiredis ignores `encoding`.
        connection = import_module(f"{self.package}.connection").Connection
        packed = connection(encoding=self.encoding, encoding_errors=self.errors).pack_command("AUTH", value)
        return b"".join(packed).split(b"\r\n", 4)[4][:-2].decode()
