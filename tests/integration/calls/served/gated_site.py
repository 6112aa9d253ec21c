"""The Flask application, which a test can keep loading: until it removes `gate/PID`."""

import os
import time
from pathlib import Path

if Path("gate").is_dir():
    waiting = Path("gate", str(os.getpid()))
    waiting.touch()
    while waiting.exists():
        time.sleep(0.02)

from flask_site import app

__all__ = ["app"]
