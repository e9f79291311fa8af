"""The management command `job` of the project in `support/django_project.py`."""

import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from django.core.management import BaseCommand, CommandError


def take_steps():
    while True:
        print(time.time(), flush=True)
        time.sleep(0.05)


class Command(BaseCommand):
    def add_arguments(self, parser):
        parser.add_argument("seconds", type=float)
        parser.add_argument("--read", action="store_true")
        parser.add_argument("--fail", action="store_true")
        parser.add_argument("--ignore-term", action="store_true")
        parser.add_argument("--pool", choices=["joined", "left"])
        parser.add_argument("--clean-up", action="store_true")

    def handle(self, *_, seconds, read, fail, ignore_term, pool, clean_up, **__):
        if ignore_term:
            signal.signal(signal.SIGTERM, signal.SIG_IGN)
        if clean_up:
            signal.signal(signal.SIGTERM, lambda *_: (print("cleans up", flush=True), sys.exit(len(input()))))
        print("works", flush=True)
        if pool == "joined":
            with ThreadPoolExecutor() as threads:
                threads.submit(take_steps).result()
        if pool == "left":
            ThreadPoolExecutor().submit(take_steps)
        # Since Python 3.14, a signal that comes just after `print` can wait for the end of a sleep.
        for _ in range(round(seconds * 20)):
            time.sleep(0.05)
        if read:
            sys.stdin.read()
        if fail:
            raise CommandError("no", returncode=7)
