"""Completes the manual's web recipes to sites whose work stops at a `checkpoint()`."""

import textwrap

from support.documents import example
from support.recipe_site import ASYNC_CHECKPOINT, GUNICORN, UVICORN, replaced

PATH = "/users/7/export"
KEY = "export:7"
RESULT = '{"exported": user}'
LINE = '    yield f"exported {user}\\n"\n'

# The framework of each recipe, by its heading.
VIEWS = {"FastAPI": "FastAPI", "A lock in a dependency": "FastAPI", "Flask": "Flask", "Django": "Django"}
STREAMS = {
    "A stream in FastAPI": "FastAPI",
    "An endpoint that yields": "FastAPI",
    "A stream in Flask": "Flask",
    "Django under WSGI": "Django",
    "Django under ASGI": "Django",
}

DJANGO_SITE = """
from django.conf import settings
from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application
from django.urls import path

cache = {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": "redis://localhost:6379/1"}
settings.configure(
    ROOT_URLCONF="recipe",
    ALLOWED_HOSTS=["*"],
    SECRET_KEY="test",
    MIDDLEWARE=[f"recipe.{name}" for name in dir() if name.endswith("Middleware")],
    CACHES={"default": {**cache, "KEY_FUNCTION": lambda key, *_: key}},
)
urlpatterns = [path("users/<int:user>/export", export)]
"""

# After the order "flood", the stream ends only when it is closed.
STREAM = """
control.incr("open")
try:
    yield "first"
    order = {checkpoint}
    while order == b"flood":
        {pause}
        control.incr("chunks")
        yield "x" * (1 << 20)
finally:
    control.decr("open")
    if control.delete("fail the cleanup"):
        raise ValueError("the cleanup failed")
"""

# The query tells the middleware what to do with the view's response.
INTERFERE = """
def interfere(query, response, response_class):
    if "crash" in query:
        raise ValueError("the middleware failed")
    if "delay" in query:
        control.rpush("delayed", 1)
        control.blpop("end the delay")
    return response_class("replaced") if "replace" in query else response
"""
MIDDLEWARE = {
    "FastAPI": """
@app.middleware("http")
async def middleware(request, call_next):
    return await asyncio.to_thread(interfere, request.query_params, await call_next(request), Response)
""",
    "Flask": """
app.after_request(lambda response: interfere(request.args, response, app.response_class))
""",
    "Django": """
class InterferingMiddleware(MiddlewareMixin):
    def process_response(self, request, response):
        return interfere(request.GET, response, HttpResponse)
""",
}


def outage_handler(framework):
    """The part of a framework's first recipe that the manual says to add to the others."""
    text = example("integrations/web.md", framework)
    imports = [line for line in text.splitlines() if line.startswith(("import ", "from "))]
    (handler,) = (part for part in text.split("\n\n\n") if "503" in part)
    return "\n".join([*imports, handler, ""])


def completed(text, framework):
    if framework != "Django":
        return text
    application = "with_exit_stack(get_asgi_application())" if is_async(text) else "get_wsgi_application()"
    return f"{text}{DJANGO_SITE}app = {application}\n"


def is_async(text):
    return "async def" in text


def command_for(text):
    return UVICORN if is_async(text) else GUNICORN


def view_site(heading):
    text = example("integrations/web.md", heading)
    checkpoint = ASYNC_CHECKPOINT if "async def export(" in text else "checkpoint()"
    text = replaced(text, RESULT, f"{checkpoint} and {RESULT}")
    if heading == "A lock in a dependency":
        text += outage_handler("FastAPI")
    return completed(text, VIEWS[heading])


def stream_site(heading, has_middleware=True, has_plain_generator=False):
    framework = STREAMS[heading]
    text = example("integrations/web.md", heading)
    if has_plain_generator:
        text = replaced(text, "async def lines", "def lines")
    if is_async(text) and not has_plain_generator:
        work = STREAM.format(checkpoint=ASYNC_CHECKPOINT, pause="await asyncio.sleep(0)")
    else:
        work = STREAM.format(checkpoint="checkpoint()", pause="")
    text = replaced(text, LINE, textwrap.indent(work, "    ")) + outage_handler(framework)
    if has_middleware:
        text += INTERFERE + MIDDLEWARE[framework]
    return completed(text, framework)
