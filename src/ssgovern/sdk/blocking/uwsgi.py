"""Makes uWSGI fork its workers safely from a master in which the SDK has threads.

By default the master forks without Python's fork hooks and without the GIL. If another thread holds
the GIL at that moment, the worker waits for it forever.
"""

from __future__ import annotations

import functools
import logging
import sys

_logger = logging.getLogger("ssgovern.client")

_BREAK_WITH_FORK_HOOKS = {"mount", "mule", "mules", "farm"}
"""With the hooks on, uWSGI 2.0 runs these without the GIL, and crashes."""


@functools.cache
def prepare_uwsgi_for_threads() -> None:
    """Under uWSGI, turn on its fork hooks, or else log the options that the user must add."""
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or not hasattr(uwsgi, "opt"):
        return
    missing = [] if uwsgi.has_threads else ["--enable-threads"]
    is_before_fork = uwsgi.worker_id() == 0
    if is_before_fork and (_BREAK_WITH_FORK_HOOKS & uwsgi.opt.keys() or not _turn_on_fork_hooks()):
        missing.append("--lazy-apps")
    if missing:
        _logger.error(
            "uWSGI's workers may hang, or miss changes: start it with %s", " ".join(missing)
        )


def _turn_on_fork_hooks() -> bool:
    """Set the option through uWSGI's API for plugins; return whether this version has it."""
    import ctypes

    # uWSGI is the executable or, in the package pyuwsgi, an extension module.
    library = ctypes.PyDLL(getattr(sys.modules.get("pyuwsgi"), "__file__", None))
    set_option = getattr(library, "uwsgi_manage_opt", None)
    return set_option is not None and bool(set_option(b"py-call-uwsgi-fork-hooks", b"1"))
