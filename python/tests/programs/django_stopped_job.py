"""A management command that works until a signal ends it."""

import atexit
import multiprocessing
import threading
import time

from django.core.management import BaseCommand


def work(line):
    print(line, flush=True)
    while True:
        time.sleep(0.05)


class Command(BaseCommand):
    def add_arguments(self, parser):
        parser.add_argument("kind")

    def handle(self, *_, kind, **__):
        if kind == "thread":
            threading.Thread(target=threading.Event().wait).start()
        if kind == "process":
            multiprocessing.get_context("fork").Process(target=time.sleep, args=[3600]).start()
        if kind == "atexit":
            atexit.register(work, "cleans up")
        try:
            work("works")
        finally:
            if kind == "cleanup":
                work("cleans up")
            print("ends")
