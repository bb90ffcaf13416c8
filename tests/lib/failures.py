"""Describes a failed case, and keeps the logs of its nodes.  SPDX-License-Identifier: Apache-2.0"""
import os
import shutil
import tempfile
import traceback

open_logs = {}  # of the current case, by path


def keep_log(path):
    """Call it before a log is deleted. At that time, a helper cannot know whether its case will fail."""
    if path not in open_logs and os.path.isfile(path):
        open_logs[path] = open(path, "rb")


def forget_logs():
    while open_logs:
        open_logs.popitem()[1].close()


def save_logs(name, report):
    """Returns a new directory with the report and the logs of the current case."""
    directory = tempfile.mkdtemp(prefix=name + "-", dir=os.environ.get("TEST_LOGS"))
    with open(os.path.join(directory, "report"), "w", errors="replace") as f:
        f.write(report)
    for i, (path, log) in enumerate(open_logs.items()):
        with open(os.path.join(directory, "%d-%s.%s" % (i, *path.split("/")[-2:])), "wb") as f:
            shutil.copyfileobj(log, f)
    return directory


def reason_of(error):
    """One line with the place and the message. An assertion without a message is shown by its source."""
    stack = traceback.extract_tb(error.__traceback__)
    place = next((f for f in reversed(stack) if f.filename.endswith("_cases.py")), stack[-1])
    message = " ".join(str(error).split()) or stack[-1].line
    return "%s:%d: %s: %s" % (os.path.basename(place.filename), place.lineno, type(error).__name__, message[:300])


def format_failure(error):
    """The traceback, and the local variables of the case, of its function that failed, and of the helper that it called."""
    lines = traceback.format_exception(type(error), error, error.__traceback__)
    stack = [f for f, _ in traceback.walk_tb(error.__traceback__)]
    frames = [f for f in stack if f.f_code.co_filename.endswith("_cases.py")]
    helpers = [f for f in stack if "/e2e/lib/" in f.f_code.co_filename]
    for frame in dict.fromkeys(frames[:1] + frames[-1:] + helpers[:1]):
        lines.append("in %s\n" % frame.f_code.co_name)
        for name, value in frame.f_locals.items():
            try:
                text = repr(value)
            except Exception as e:  # an incomplete object
                text = repr(e)
            if not text.startswith("<function") and " object at 0x" not in text:
                lines.append("  %s = %s\n" % (name, text if len(text) <= 400 else text[:400] + "..."))
    return "".join(lines)
