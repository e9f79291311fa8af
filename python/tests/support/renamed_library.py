"""The program of `borrowed.check_loss`. Its last line of output is what a user would have seen."""

import gc
import json
import re
import sys
import uuid
import warnings
from importlib.machinery import SourceFileLoader

plan = json.loads(sys.argv[1])
get_code = SourceFileLoader.get_code


def get_renamed_code(loader, module):
    if any(f"{module}.".startswith(f"{package}.") for package in plan["within"]):
        source = loader.get_data(loader.path)
        word = plan["word"].encode()
        if word in source and (renamed := re.sub(rb"\b%b\b" % word, word + b"_renamed", source)) != source:
            return compile(renamed, loader.path, "exec")
    return get_code(loader, module)


def ours(caught):
    return [str(it.message) for it in caught if "redismutex" in str(it.message)]


# The imports are most of this program's work, and the collector finds nothing in them.
gc.disable()
SourceFileLoader.get_code = get_renamed_code
scope = {"__name__": "__main__", "url": plan["url"]}
exec(plan["remove"], scope)

with warnings.catch_warnings(record=True) as before_use:
    warnings.simplefilter("always")
    import redismutex

    exec(plan["imports"], scope)
    gc.freeze()
    gc.enable()
    with redismutex.RedisMutex(plan["url"]).acquire(f"plain-{uuid.uuid4()}") as guard:
        assert guard.is_valid()

errors = []
with warnings.catch_warnings(record=True) as in_use:
    warnings.simplefilter("always")
    for _ in range(2):
        try:
            exec(plan["use"], scope)
        except redismutex.MutexConfigError as error:
            errors.append(str(error))

print(json.dumps({"before_use": ours(before_use), "error": errors, "warning": ours(in_use)}), flush=True)
