"""Forks while threads read, as `gunicorn --preload` does. `test_package.py` runs this."""

import math
import os
import signal
import sys
import threading
import warnings
from queue import Queue

from mz_wasm_sink import LiveView, subscribe

warnings.simplefilter("error", ResourceWarning)
warnings.simplefilter("ignore", DeprecationWarning)  # Python 3.12 warns of a fork with threads.
subscription, batches = subscribe("orders", idle_interval=0.1), Queue()
threading.Thread(target=lambda: [batches.put(it) for it in subscription], daemon=True).start()
live = LiveView("orders", key="id")
live.wait()
batches.get()

for child_reads in (False, True):
    if (child := os.fork()) == 0:
        signal.alarm(50)
        if child_reads:
            assert next(subscription).replace == ["orders"]
            assert live.staleness == math.inf
            try:
                live.rows("orders")
                sys.exit("the child was given rows that are no longer updated")
            except RuntimeError:
                live.close()
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0

for _ in range(batches.qsize() + 2):
    assert not batches.get(timeout=50).replace
assert live.get("orders", 1)
