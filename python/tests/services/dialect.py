"""Rewrites the requests and replies of a real server, so that it speaks as a service does."""

from __future__ import annotations

import binascii
import hashlib
import re
import time

from services.facts import Form
from support.clusters import SLOT_COUNT

#: Marks a reply of the service's own. The server echoes it, which keeps the replies in order.
OWN_REPLY = b"\0own:"
DATABASE_AGE_SECONDS = 30 * 86400
WRAPPER = """local real = redis
local function wrap(call) return function(command, ...)
  if %s and string.upper(command) == 'TIME' then %s end
  if string.upper(command) ~= 'INFO' then return call(command, ...) end
  %s
end end
local redis = setmetatable({call = wrap(real.call), pcall = wrap(real.pcall)}, {__index = real})
"""
REFUSAL = """local refusal = {err = 'ERR This Redis command is not allowed from script'}
  if call == real.call then error(refusal) end
  return refusal"""
SHORTENED_INFO = r"""local kept = ''
  for line, field in string.gmatch(real.call(command, ...), '(([%%w_]+):[^\n]*\n)') do
    if string.find(' %s ', ' ' .. field .. ' ', 1, true) then kept = kept .. line end
  end
  return '# Section\r\n' .. kept"""


def bulk(data):
    return b"$%d\r\n%s\r\n" % (len(data), data)


def slot_of(key):
    tag = re.match(rb"[^{]*\{([^}]+)\}", key)
    return binascii.crc_hqx(tag[1] if tag else key, 0) % SLOT_COUNT


def digest(script):
    return hashlib.sha1(script).hexdigest().encode()


def answered(reply):
    return [b"ECHO", OWN_REPLY + reply]


class Dialect:
    def __init__(self, service):
        self.service = service
        #: The port of the service's address.
        self.port = 0
        #: The port that clients are told for each server's, so that none gets past the relay.
        self.public_ports = {}
        self._created = time.time() - DATABASE_AGE_SECONDS
        self._wrapped_digests = {}
        self._original_digests = {}

    def request(self, words):
        service, name = self.service, words[0].upper()
        if name.decode() in service.unknown_commands.split():
            return answered(b"-ERR unknown command '%s'\r\n" % name.lower())
        if service.form is Form.VIRTUAL_CLUSTER and name == b"CLUSTER":
            return answered(self._virtual_cluster(words[1].upper()))
        if len(set(map(slot_of, self._keys_of_one_slot(name, words)))) > 1:
            return answered(b"-CROSSSLOT Keys in request don't hash to the same slot\r\n")
        if service.info_fields is None and service.has_info_in_scripts and service.has_time_in_scripts:
            return words
        if name == b"EVALSHA":
            return [name, self._wrapped_digests.get(words[1], words[1]), *words[2:]]
        if name == b"EVAL":
            return [name, self._wrapped(words[1]), *words[2:]]
        if name == b"SCRIPT" and words[1].upper() == b"LOAD":
            return [*words[:2], self._wrapped(words[2])]
        return words

    def reply(self, data):
        string = re.fullmatch(rb"[$=]\d+\r\n(?:txt:)?(.*)\r\n", data, re.DOTALL)
        text = string[1] if string else b""
        if text.startswith(OWN_REPLY):
            return text.removeprefix(OWN_REPLY)
        if text in self._original_digests:
            return bulk(self._original_digests[text])
        if re.match(rb"# (?!Section)[A-Z]", text):
            data = bulk(self._info(text.decode()).encode())
        if self.service.form is Form.VIRTUAL_CLUSTER:
            data = data.replace(bulk(b"standalone"), bulk(b"cluster"))
        if b"127.0.0.1" in data:
            # All ports have five digits, so no length changes.
            for port, public in self.public_ports.items():
                data = re.sub(rb"(?<=[:=])%d\b" % port, b"%d" % public, data)
        return data

    def _keys_of_one_slot(self, name, words):
        form = self.service.form
        if name in (b"EVAL", b"EVALSHA") and form in (Form.VIRTUAL_CLUSTER, Form.HIDDEN_SHARDS):
            return words[3 : 3 + int(words[2])]
        return words[1:] if name == b"EXISTS" and form is Form.VIRTUAL_CLUSTER else []

    def _virtual_cluster(self, subcommand):
        node = b"1" * 40
        replies = {
            b"SLOTS": b"*1\r\n*3\r\n:0\r\n:16383\r\n*3\r\n%s:%d\r\n%s"
            % (bulk(b"127.0.0.1"), self.port, bulk(node)),
            b"NODES": bulk(b"%s 127.0.0.1:%d@0 myself,master - 0 0 1 connected 0-16383\n" % (node, self.port)),
            b"INFO": bulk(b"cluster_state:ok\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:16384\r\n"),
        }
        return replies.get(subcommand, b"-ERR unknown subcommand\r\n")

    def _wrapped(self, script):
        """`script` with the service's TIME, and an INFO that is refused or shows only its fields."""
        info = SHORTENED_INFO % self.service.info_fields if self.service.has_info_in_scripts else REFUSAL
        refuses_time = "false" if self.service.has_time_in_scripts else "true"
        wrapped = (WRAPPER % (refuses_time, REFUSAL, info)).encode() + script
        self._wrapped_digests[digest(script)] = digest(wrapped)
        self._original_digests[digest(wrapped)] = digest(script)
        return wrapped

    def _info(self, text):
        own = {}
        if self.service.shows_database_age:
            own.update(run_id="5" * 40, uptime_in_seconds=int(time.time() - self._created))
        if self.service.form is Form.VIRTUAL_CLUSTER:
            own.update(redis_mode="cluster", cluster_enabled=1)
        shown = ""
        for line in text.splitlines():
            field = line.partition(":")[0]
            if line.startswith("#") or shows(self.service, field):
                shown += f"{field}:{own[field]}\r\n" if field in own else f"{line}\r\n"
            if field == "role" and self.service.placeholder_replica:
                shown += f"connected_slaves:1\r\nslave0:{self.service.placeholder_replica}\r\n"
        return shown


def shows(service, field):
    """Whether the service's INFO has `field`."""
    return service.info_fields is None or field in service.info_fields.split()
