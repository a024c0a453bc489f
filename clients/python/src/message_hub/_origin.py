"""Says where a handler has failed. The text of its exception may have secrets, so that stays in the log."""

import socket
import sys
from pathlib import Path
from traceback import walk_tb
from types import FrameType

_STANDARD_LIBRARY = Path(socket.__file__).parent


def describe_origin(error: BaseException) -> str:
    """Such as `KeyError at shop.py:12 on worker-1`: the application's last line, and not a library's."""
    lines = [
        (Path(frame.f_code.co_filename), number)
        for frame, number in walk_tb(error.__traceback__)
        if not _is_runtime(frame)
    ]
    own = [
        (file, number) for file, number in lines if not {"site-packages", "dist-packages"} & set(file.parts)
    ]

    place = ""
    if lines:
        # The application may be an installed package, too.
        file, number = (own or lines)[-1]
        place = f" at {file.name}:{number}"
    return f"{type(error).__name__}{place} on {socket.gethostname()}"


def _is_runtime(frame: FrameType) -> bool:
    """Whether the code is the SDK's, Python's own, or generated."""
    file = frame.f_code.co_filename
    package = str(frame.f_globals.get("__name__")).partition(".")[0]
    is_standard = package in sys.stdlib_module_names and Path(file).is_relative_to(_STANDARD_LIBRARY)
    return is_standard or package == __package__ or file.startswith("<")
