"""Writes the Python reference in docs/ from the docstrings: `python3 xtask/src/site/python_api.py`.

It parses the sources instead of importing them, so it needs neither a build nor any package.
Docstrings are Markdown with Google's sections, and each entry of a section is one paragraph.

The page for asyncio has only the differences from the blocking API. It leaves out the first
paragraph of a docstring, so state a difference in a later one.
"""

from __future__ import annotations

import ast
import re
import textwrap
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import groupby
from pathlib import Path
from typing import Union

ROOT = Path(__file__).resolve().parents[3]
PACKAGE = ROOT / "python/python/redismutex"
COMMAND = "python3 xtask/src/site/python_api.py"
WIDTH = 100

MAIN_PAGE = "python-api.md"
# The title and the modules of each page. A module contributes the names in its `__all__`.
PAGES = {
    MAIN_PAGE: ("Python API", ["", "decorators"]),
    "python-api-asyncio.md": ("Python API for asyncio", ["aio"]),
    "python-api-integrations.md": (
        "Python API for frameworks",
        ["celery", "django", "sqlalchemy", "apscheduler", "telemetry", "pytest_plugin"],
    ),
}
# What most people need. A page names these first, and describes them before their neighbours.
MOST_NEEDED = {
    "RedisMutex": "connects, and has the settings of its locks",
    "RedisMutex.acquire": "waits for a lock, and returns its guard",
    "RedisMutex.try_acquire": "takes a lock only if it is free",
    "Guard": "stands for one held lock",
    "Guard.release": "gives the lock back",
    "with_redismutex": "runs a function under a lock",
    "Lock": "replaces the lock of redis-py",
}
# Other names are in the order of their files here, and then in the order of their definitions.
FIRST_FILES = (
    "mutex turns aio aio_turns guard aio_guard aio_turn several_keys aio_several_keys held_mutex periods turn "
    "decorators lock"
)
# The library creates these objects, so their constructors are not public.
RETURNED = {"Acquisition", "Guard", "HeldMutex", "Lost", "MultiGuard", "Turn", "Turns"}
# asyncio and Celery call these methods.
HOOKS = {"close", "on_bound", "send", "throw"}
# These special methods get an entry, without a signature, because their docstrings state rules.
SPECIAL_METHODS = {"MutexTask": ["__call__"]}
# The other parameters of an asyncio method mean the same as in its blocking twin.
ASYNC_PARAMETERS = {"f", "work"}
# `help()` repeats these entries for many functions. `MAIN_PAGE` has them once, at its top.
USUAL_PARAMETERS = {
    "key": "The name of the lock.",
    "block_time": "The longest wait, in seconds. The default is that of the mutex.",
    "expiry": "The length of the lease, in seconds. The default is that of the mutex.",
    "blocking": "Whether to wait for a busy lock. The default is that of the mutex.",
    "limit": "The size of the semaphore, as in `acquire`.",
    "permits": "How many permits to take, as in `acquire`.",
    "shared": "Whether to take a read lock, as in `acquire`.",
    "conn": "The server, as a URL or a client. See `redis_conn` of `RedisMutex`.",
}
# Under each of these headings, the manual refers to another heading for the listed parameters.
DESCRIBED_UNDER = {
    "with_redismutex": ("RedisMutex", ["blocking", "block_time", "delay", "expiry"]),
    "once": ("RedisMutex.once", ["tz", "max_late", "retries"]),
    "single_flight": ("RedisMutex.get_or_compute", ["ttl"]),
    "patch_redis_py": ("Lock", ["on_pause", "renew"]),
}
# `help()` needs these parameters and bold paragraphs in full. The manual links to their own pages.
EXPLAINED_ELSEWHERE = {
    **dict.fromkeys(
        ["longest_lease", "after_restart", "acknowledged_by", "after_failover"],
        "[Failovers and restarts](settings.md#failovers-and-restarts)",
    ),
}

Function = Union[ast.FunctionDef, ast.AsyncFunctionDef]
Definition = Union[ast.ClassDef, Function]
FUNCTIONS = (ast.FunctionDef, ast.AsyncFunctionDef)


@cache
def parse(file: Path) -> ast.Module:
    return ast.parse(file.read_text(encoding="utf-8"))


def module_file(path: Path) -> Path:
    return path / "__init__.py" if path.is_dir() else path.with_suffix(".py")


def find(file: Path, name: str) -> tuple[Path, Definition] | None:
    """Follows relative imports to the class or function that `name` means in `file`."""
    if file.stem == "_core":
        # The native module has no Python source, and no public member.
        return None
    # The implementation comes after its overloads.
    for node in reversed(parse(file).body):
        if isinstance(node, (ast.ClassDef, *FUNCTIONS)) and node.name == name:
            return file, node
    for part in ast.walk(parse(file)):
        if (
            isinstance(part, ast.ImportFrom)
            and part.level
            and part.module
            and name in [it.name for it in part.names]
        ):
            return find(module_file(file.parents[part.level - 1].joinpath(*part.module.split("."))), name)
    return None


def rank(name: str) -> int:
    """The place of `name` among those that most people need. All others share the last place."""
    return [*MOST_NEEDED, name].index(name)


def exports(file: Path) -> list[tuple[Path, Definition]]:
    names = [node.name for node in parse(file).body if isinstance(node, FUNCTIONS) and node.name[0] != "_"]
    for node in parse(file).body:
        if isinstance(node, ast.Assign) and ast.unparse(node.targets[0]) == "__all__":
            names = ast.literal_eval(node.value)
    order = FIRST_FILES.split()
    found = [it for name in names if (it := find(file, name))]
    found.sort(key=lambda it: ([*order, it[0].stem].index(it[0].stem), it[0].stem, it[1].lineno))
    return sorted(found, key=lambda it: rank(it[1].name))


def members(file: Path, cls: ast.ClassDef) -> dict[str, Function]:
    """The methods and properties of a class by name, with its aliases and the inherited ones."""
    found: dict[str, Function] = {}
    for node in cls.body:
        # The last definition of a name counts, which is the one after the overloads.
        if isinstance(node, FUNCTIONS) and not has_decorator(node, f"{node.name}.setter"):
            found[node.name] = node
        elif isinstance(node, ast.Assign) and ast.unparse(node.value) in found:
            found[ast.unparse(node.targets[0])] = found[ast.unparse(node.value)]
    for base in cls.bases:
        parent = find(file, ast.unparse(base).partition("[")[0])
        if parent and isinstance(parent[1], ast.ClassDef):
            found |= {name: it for name, it in members(parent[0], parent[1]).items() if name not in found}
    return found


def has_decorator(node: Definition, name: str) -> bool:
    return any(ast.unparse(it).partition("(")[0] == name for it in node.decorator_list)


def parameters(function: Function) -> list[str]:
    """Each public parameter with its default, and the `*` before those that need a keyword."""

    def show(parameter: ast.arg, default: ast.expr | None) -> str:
        value = ast.unparse(default).replace("'", '"') if default else ""
        # The name of a constant tells a reader nothing, and the entry states the default.
        return f"{parameter.arg}={'...' if value.isupper() else value}" if value else parameter.arg

    args = function.args
    positional = [*args.posonlyargs, *args.args]
    required = [None] * (len(positional) - len(args.defaults))
    shown = list(map(show, positional, [*required, *args.defaults]))
    shown += [f"*{args.vararg.arg}"] if args.vararg else ["*"] if args.kwonlyargs else []
    shown += map(show, args.kwonlyargs, args.kw_defaults)
    shown += [f"**{args.kwarg.arg}"] if args.kwarg else []
    # `**unknown` only makes an error.
    return [it for it in shown if it not in ("self", "cls", "**unknown") and it[0] != "_"]


def signature(name: str, function: Function) -> str:
    start = f"{'async ' if isinstance(function, ast.AsyncFunctionDef) else ''}{name}("
    returns = ast.unparse(function.returns) if function.returns else "None"
    end = ")" if returns == "None" else f") -> {returns}"
    inside = ", ".join(parameters(function))
    if len(start + inside + end) > WIDTH:
        inside = f"\n{textwrap.indent(textwrap.fill(inside, WIDTH - 4), '    ')}\n"
    # Not `python`, because the tests run the blocks of that language.
    return f"```py\n{start}{inside}{end}\n```"


def entries(doc: str, section: str) -> list[tuple[str, str]]:
    block = re.search(rf"(?m)^{section}:\n((?: .*\n?)+)", doc)
    return re.findall(r"(?m)^    ([*\w]+): (.*(?:\n     .*)*)", block[1] if block else "")


def fill(text: str, indent: str = "") -> str:
    """Wraps a paragraph, without breaking a span of code."""
    text = re.sub("`[^`]*`", lambda code: code[0].replace(" ", "\0"), " ".join(text.split()))
    lines = textwrap.wrap(text, WIDTH, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False)
    return "\n".join(lines).replace("\0", " ")


def is_usual(parameter: str, text: str) -> bool:
    return USUAL_PARAMETERS.get(parameter) == " ".join(text.split())


def checked(name: str, doc: str, section: str, names: list[str]) -> str:
    """Returns `doc`, whose `section` must have an entry for each of `names` and no other."""
    wanted = [it.partition("=")[0] for it in names if it != "*"]
    found = [it for it, _ in entries(doc, section)]
    if not doc:
        raise ValueError(f"{name} has no docstring")
    if found != wanted:
        raise ValueError(f"the docstring of {name} needs the entries {wanted} under {section}, but has {found}")
    return doc


def public_members(file: Path, cls: ast.ClassDef) -> dict[str, Function]:
    return {key: it for key, it in members(file, cls).items() if key[0] != "_" and key not in HOOKS}


def public_fields(cls: ast.ClassDef) -> list[str]:
    fields = [ast.unparse(it.target) for it in cls.body if isinstance(it, ast.AnnAssign)]
    return [it for it in fields if it[0] != "_"]


def additions(node: Definition, twin: Definition) -> list[str]:
    """The paragraphs after the summary of `node` that `twin` lacks, without examples and sections."""
    known = " ".join((ast.get_docstring(twin) or "").split())
    paragraphs = (ast.get_docstring(node) or "").split("\n\n")[1:]
    texts = [" ".join(it.split()) for it in paragraphs if not re.match(r" |\w+:\n", it)]
    return [it for it in texts if it not in known]


def listed(names: Iterable[str]) -> str:
    *others, last = (f"`{it}`" for it in names)
    return f"{', '.join(others)} and {last}" if others else last


class Reference:
    """Renders each definition once. Where it appears again, a link leads to that place."""

    def __init__(self) -> None:
        #: The page of each heading.
        self.pages: dict[str, str] = {}
        #: The heading under which each definition is described.
        self.shown: dict[Definition, str] = {}
        #: The first heading that has each parameter with this description.
        self.first_use: dict[tuple[str, str], str] = {}
        self.page = self.prefix = self.current = ""

    def link(self, heading: str, text: str = "") -> str:
        page, anchor = self.pages[heading], heading.lower().replace(".", "")
        return f"[`{text or heading}`]({'' if page == self.page else page}#{anchor})"

    def heading(self, level: int, name: str) -> str:
        self.pages[name], self.current = self.page, name
        return f"{'#' * level} `{name}`"

    def linked(self, text: str) -> str:
        """Links the paths of documents, and the dotted names that have a heading further up."""

        def name(match: re.Match[str]) -> str:
            target = match[1].removesuffix(".__init__")
            known = [it for it in (self.prefix + target, target.removeprefix("redismutex.")) if it in self.pages]
            return self.link(known[0], target) if known else match[0]

        text = re.sub(r"`(\w+(?:\.\w+)+)`", name, text)
        return re.sub(r"\bdocs/(\w+/([\w-]+\.md)(?:#[\w-]+)?)", r"[\2](../\1)", text)

    def parameter_list(self, found: list[tuple[str, str]]) -> Iterator[tuple[str, str]]:
        """Merges neighbouring parameters that one other place describes into a link to it."""

        home, referred = DESCRIBED_UNDER.get(self.current, ("", []))

        def place(entry: tuple[str, str]) -> str:
            if entry[0] in referred:
                return self.link(home)
            first = self.first_use.setdefault((entry[0], " ".join(entry[1].split())), self.current)
            return EXPLAINED_ELSEWHERE.get(entry[0], "" if first == self.current else self.link(first))

        for link, group in groupby(found, place):
            run = dict(group)
            is_merged = link and (len(run) > 1 or run.keys() <= set(referred))
            yield from [("`, `".join(run), f"See {link}.")] if is_merged else run.items()

    def prose(self, doc: str) -> Iterator[str]:
        for title, link in EXPLAINED_ELSEWHERE.items():
            doc = re.sub(rf"(?s)(\*\*{title}\.\*\*).*?(?=\n\n\*\*|\Z)", rf"\1 See {link}.", doc)
        # A blank line between two indented lines is inside an example.
        for block in re.split(r"\n\n(?! )", doc) if doc else []:
            text, _, example = block.partition("\n\n")
            section, _, rest = text.partition(":\n")
            if section in ("Args", "Attributes", "Raises"):
                found = [(name, self.linked(it)) for name, it in entries(text, section)]
                if section == "Args":
                    unusual = [it for it in found if self.page != MAIN_PAGE or not is_usual(*it)]
                    found = list(self.parameter_list(unusual))
                if found:
                    yield "Parameters:" if section == "Args" else f"{section}:"
                    yield "\n".join(fill(f"- `{name}`: {it}", "  ") for name, it in found)
            elif section == "Returns":
                yield fill(f"Returns: {self.linked(rest)}")
            elif text.startswith("- "):
                yield "\n".join(fill(self.linked(item), "  ") for item in re.split(r"\n(?=- )", text))
            else:
                yield fill(self.linked(text))
            if example:
                yield f"```py\n{textwrap.dedent(example)}\n```"

    def described(self, name: str, doc: str, section: str, names: list[str]) -> Iterator[str]:
        return self.prose(checked(name, doc, section, names))

    def function(self, level: int, name: str, node: Function) -> Iterator[str]:
        self.shown[node] = name
        yield self.heading(level, name)
        if not has_decorator(node, "property") and not has_decorator(node, "pytest.fixture"):
            yield signature(node.name, node)
        yield from self.described(name, ast.get_docstring(node) or "", "Args", parameters(node))

    def cls(self, name: str, file: Path, node: ast.ClassDef) -> Iterator[str]:
        self.shown[node] = name
        yield self.heading(2, name)
        doc, found = ast.get_docstring(node) or "", public_members(file, node)
        init = None if node.name in RETURNED else members(file, node).get("__init__")
        if init and init not in self.shown:
            self.shown[init] = name
            yield signature(node.name, init)
            # The parameters come before the details, whose paragraphs begin in bold.
            summary, bold, details = doc.partition("\n\n**")
            doc = f"{summary}\n\n{ast.get_docstring(init) or ''}".strip() + bold + details
            yield from self.described(name, doc, "Args", parameters(init))
        elif fields := public_fields(node):
            yield from self.described(name, doc, "Attributes", fields)
        else:
            yield from self.described(name, doc, "Args", [])
        bases = [it[1] for base in node.bases if (it := find(file, ast.unparse(base).partition("[")[0]))]
        notes = [f"It is a subclass of {self.link(self.shown[it])}." for it in bases if it in self.shown]
        is_subclass = bool(notes)
        if init and self.shown[init] != name and not is_subclass:
            notes.append(f"It takes the parameters of {self.link(self.shown[init])}.")
        notes += [f"`{key}` is another name for `{it.name}`." for key, it in found.items() if key != it.name]
        own = [it for key, it in found.items() if key == it.name and it not in self.shown]
        own.sort(key=lambda it: rank(f"{node.name}.{it.name}"))
        shared = [it for key, it in found.items() if key == it.name and it in self.shown]
        if shared and not is_subclass:
            notes.append(f"It also has {', '.join(self.link(self.shown[it], it.name) for it in shared)}.")
        if notes:
            yield fill(" ".join(notes))
        sections = [block for it in own for block in self.function(3, f"{name}.{it.name}", it)]
        if len(own) > 10:
            yield fill(f"Its members are {', '.join(self.link(self.shown[it], it.name) for it in own)}.")
        yield from sections
        for key in SPECIAL_METHODS.get(node.name, []):
            yield self.heading(3, f"{name}.{key}")
            yield from self.prose(ast.get_docstring(members(file, node)[key]) or "")

    def async_method(self, name: str, node: Function, twin: Function) -> str:
        """An item of a list that says how `node` differs from its blocking twin, or else `""`."""
        self.shown[node] = name
        doc = checked(name, ast.get_docstring(node) or "", "Args", parameters(node))
        notes = additions(node, twin)
        if parameters(node) != parameters(twin):
            notes.insert(0, f"The signature is `{node.name}({', '.join(parameters(node))})`.")
        notes += [
            f"`{it}` is {text[0].lower()}{text[1:]}" for it, text in entries(doc, "Args") if it in ASYNC_PARAMETERS
        ]
        link = self.link(self.shown[twin], node.name)
        return fill(f"- {link}: {self.linked(' '.join(notes))}", "  ") if notes else ""

    def async_cls(self, name: str, file: Path, node: ast.ClassDef) -> Iterator[str]:
        """Renders how a class of `aio` differs from the blocking class of the same name."""
        blocking = find(module_file(PACKAGE), node.name)
        if not blocking or not isinstance(blocking[1], ast.ClassDef):
            yield from self.cls(name, file, node)
            return
        fields = public_fields(node)
        checked(name, ast.get_docstring(node) or "", "Attributes" if fields else "Args", fields)
        yield self.heading(2, name)
        yield from (fill(self.linked(it)) for it in additions(node, blocking[1]))
        found, twins = public_members(file, node), public_members(blocking[0], blocking[1])
        own = {key: it for key, it in found.items() if it not in self.shown}
        awaited = [key for key, it in own.items() if isinstance(it, ast.AsyncFunctionDef)]
        acquiring = [key for key, it in own.items() if it.returns and "Acquisition" in ast.unparse(it.returns)]
        kinds = {
            "Await {}.": awaited,
            "You get an `Acquisition` from {}.": acquiring,
            "The class lacks {}.": [key for key in twins if key not in found],
        }
        yield fill(" ".join(sentence.format(listed(keys)) for sentence, keys in kinds.items() if keys))
        methods = {key: it for key, it in own.items() if key == it.name}
        items = [self.async_method(f"{name}.{key}", it, twins[key]) for key, it in methods.items() if key in twins]
        yield "\n".join(filter(None, items))
        for key, method in methods.items():
            if key not in twins:
                yield from self.function(3, f"{name}.{key}", method)

    def differences(self) -> list[str]:
        """The blocks of the page for asyncio."""
        self.prefix = "aio."
        blocks = [
            fill(
                "`redismutex.aio` has the classes of [the blocking API](python-api.md), and this page lists "
                "only the differences. Write `async with` instead of `with`, and `async for` instead of `for`."
            )
        ]
        for file, node in exports(module_file(PACKAGE / "aio")):
            if node not in self.shown:
                name = self.prefix + node.name
                if isinstance(node, ast.ClassDef):
                    blocks += self.async_cls(name, file, node)
                else:
                    blocks += self.function(2, name, node)
        return [it for it in blocks if it]

    def full_description(self, modules: list[str]) -> list[str]:
        """The blocks of a page that describes all of `modules`."""
        page, body, contents = self.page, [], []
        for module in modules:
            file = module_file(PACKAGE / module)
            self.prefix = f"{module}." if module else ""
            new = [it for it in exports(file) if it[1] not in self.shown]
            if len(modules) > 2:
                body += [self.heading(2, f"redismutex.{module}"), *self.prose(ast.get_docstring(parse(file)) or "")]
            for source, node in new:
                name = self.prefix + node.name
                body += (
                    self.cls(name, source, node) if isinstance(node, ast.ClassDef) else self.function(2, name, node)
                )
            links = ", ".join(self.link(self.shown[node], node.name) for _, node in new)
            contents.append(fill(f"- In `{f'redismutex.{module}'.rstrip('.')}`: {links}", "  "))
        others = " and ".join(f"[{it}]({other})" for other, (it, _) in PAGES.items() if other != page)
        needed = [
            fill(f"- {self.link(name)} {purpose}.", "  ")
            for name, here in self.pages.items()
            if here == page and (purpose := MOST_NEEDED.get(name))
        ]
        head = [
            *(["Most programs need only these:", "\n".join(needed)] if needed else []),
            fill(
                f"This page describes each class, function and parameter. The other parts are {others}. "
                "A default shown as `...` is explained in the parameter's entry. A member without a "
                "signature is a property."
            ),
            "\n".join(contents),
        ]
        if page == MAIN_PAGE:
            head.append("A parameter without an entry of its own has its usual meaning:")
            head.append("\n".join(fill(f"- `{name}`: {text}", "  ") for name, text in USUAL_PARAMETERS.items()))
        return [*head, *body]

    def render(self, page: str) -> str:
        title, modules = PAGES[page]
        self.page = page
        head = [f"# {title}", f"<!-- Do not edit. `{COMMAND}` writes this page from the docstrings. -->"]
        body = self.differences() if modules == ["aio"] else self.full_description(modules)
        return "\n\n".join([*head, *body]) + "\n"


def pages() -> dict[Path, str]:
    """Raises `ValueError` if a public definition or parameter is not documented."""
    reference = Reference()
    return {ROOT / "docs/reference" / page: reference.render(page) for page in PAGES}


if __name__ == "__main__":
    for path, content in pages().items():
        path.write_bytes(content.encode())
