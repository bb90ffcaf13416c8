"""Runs test cases in several processes and reports the slowest.  SPDX-License-Identifier: Apache-2.0

A case is a function; its name says what it shows.  Cases marked @measures_time run last, when the processors are free."""
import argparse
import contextlib
import io
import multiprocessing
import multiprocessing.connection
import os
import random
import signal
import sys
import time
import traceback

CASE_SECONDS = 600  # no case may take longer, even on a busy machine
SLOWEST_COUNT = 12


class Skip(Exception):
    """Raised by a case whose tool is not installed."""


class CaseTimeoutError(BaseException):
    """The case has used up its time. No case catches this exception."""


def measures_time(case):
    """Marks a case that measures time: it runs after the others, beside a few of its kind."""
    case.measures_time = True
    return case


def cpu_seconds():
    """Of this process and of the programs that it has waited for."""
    return sum(os.times()[:4])


class Fixture:
    """The shared objects of the cases in one process. Each runner derives its own class."""

    def open(self):
        """Called before the first case."""

    def world(self, name):
        """The argument of a case. Its close() is called after the case, and its diagnostics() after a failure."""

    def check_errors(self):
        """Called after each case: returns an error of the shared objects, or None."""

    def close(self):
        """Called after the last case: returns an error of the shared objects, or None."""


def add_arguments(parser, jobs=None):
    parser.add_argument("-j", "--jobs", type=int, default=jobs or int(os.environ.get("CASE_JOBS", 2 * os.cpu_count())),
                        help="cases at the same time (CASE_JOBS; 2 for each processor, because most cases wait)")
    parser.add_argument("--only", choices=("together", "alone"), help="the others, or those that measure time")
    parser.add_argument("-v", "--verbose", action="store_true", help="a line for each case, with its seconds")
    parser.add_argument("case", nargs="*", help="part of a name; without one, all cases run")
    return parser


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


def run_case(fixture, name, case):
    """Runs one case; returns its result, its output, its seconds and those of processor time."""
    began, cpu_before, output, world = time.monotonic(), cpu_seconds(), io.StringIO(), None

    def on_timeout(*_):
        raise CaseTimeoutError("the case has not ended after %d s" % CASE_SECONDS)
    with contextlib.redirect_stdout(output):
        signal.signal(signal.SIGALRM, on_timeout)
        signal.alarm(CASE_SECONDS)
        try:
            world = fixture.world(name)
            case(world) if world is not None else case()
            verdict, details = "passed", ""
        except Skip as e:
            verdict, details = "skipped", str(e)
        except (Exception, CaseTimeoutError) as e:  # a failed case must not stop the others
            verdict, details = "failed", format_failure(e) + (world.diagnostics() if hasattr(world, "diagnostics") else "")
        finally:
            signal.alarm(0)
            if world is not None:
                world.close()
        error = fixture.check_errors()
    if error:
        verdict, details = "failed", details + error
    return verdict, details, output.getvalue(), time.monotonic() - began, cpu_seconds() - cpu_before


def exit_on_sigterm(*_):
    """On SIGTERM: ends everything that the process has started; a second signal is ignored."""
    signal.signal(signal.SIGTERM, lambda *_: None)
    sys.exit(143)


def worker_main(fixture, cases, pipe):
    """A process that runs the cases that it gets, until it gets None."""
    signal.signal(signal.SIGTERM, exit_on_sigterm)
    signal.signal(signal.SIGINT, lambda *_: None)  # the parent ends this process; programs of a case get the default
    os.setsid()  # Linux shares the processors between sessions, so compilers and other cases cannot starve this one
    random.seed()
    os.environ["SSL_CERT_FILE"] = os.devnull  # no case needs the public CAs, which each `openssl x509` would parse for 50 ms
    error = None
    try:
        fixture.open()
        while (index := pipe.recv()) is not None:
            pipe.send(run_case(fixture, *cases[index]))
    finally:
        error = fixture.close()
    pipe.send(error)


class Workers:
    def __init__(self, fixture, cases, jobs):
        context, self.all = multiprocessing.get_context("fork"), {}
        for _ in range(jobs):
            parent_end, child_end = context.Pipe()
            p = context.Process(target=worker_main, args=(fixture, cases, child_end))
            p.start()
            child_end.close()
            self.all[parent_end] = p

    def run(self, numbers):
        """Runs these cases and yields (number, result) as they end. If a process dies, its case has failed."""
        todo, running = list(reversed(numbers)), {}

        def assign_next(pipe):
            if todo:
                running[pipe] = todo.pop()
                pipe.send(running[pipe])
        for pipe in list(self.all):
            assign_next(pipe)
        while running:
            for pipe in multiprocessing.connection.wait(list(running)):
                number = running.pop(pipe)
                try:
                    result = pipe.recv()
                    assign_next(pipe)
                except EOFError:
                    process = self.all.pop(pipe)
                    process.join()
                    result = ("failed", "the process of the case ended with code %s" % process.exitcode, "", 0.0, 0.0)
                yield number, result
        assert not todo, "every process of the cases has died"

    def stop(self, keep=0):
        """Ends all processes except the first `keep`; yields the errors of their shared objects."""
        for pipe in list(self.all)[keep:]:
            process = self.all.pop(pipe)
            try:
                pipe.send(None)
                error = pipe.recv()
            except (EOFError, OSError):
                error = "a process of the cases died at its end"
            process.join()
            if error:
                yield error

    def kill(self):
        for process in self.all.values():
            process.terminate()
        for process in self.all.values():
            process.join()


def run(fixture, cases, args):
    """Runs [(name, function)...] and prints the results; returns the exit code."""
    counts, seconds = {"passed": 0, "failed": 0, "skipped": 0}, []
    if args.only:
        cases = [c for c in cases if getattr(c[1], "measures_time", False) == (args.only == "alone")]
    timed = [i for i, (_, f) in enumerate(cases) if getattr(f, "measures_time", False)]
    others = [i for i in range(len(cases)) if i not in timed]
    jobs = max(1, min(args.jobs, max(len(others), len(timed))))
    signal.signal(signal.SIGTERM, exit_on_sigterm)
    workers, began = Workers(fixture, cases, jobs), time.monotonic()

    def report_results(results):
        for i, (verdict, details, output, took, cpu) in results:
            counts[verdict] += 1
            seconds.append((took, cases[i][0]))
            if verdict != "passed" or args.verbose:
                print("%s%s: %s (%.1f s, %.1f s cpu) %s" % (output, cases[i][0], verdict, took, cpu, details), flush=True)

    def report_errors(found):
        for error in found:
            print(error)
            counts["failed"] += 1
    try:
        report_results(workers.run(others))
        report_errors(workers.stop(keep=2 * os.cpu_count()))
        report_results(workers.run(timed))
        report_errors(workers.stop())
    finally:
        workers.kill()
    if len(cases) > SLOWEST_COUNT:
        for took, name in sorted(seconds, reverse=True)[:SLOWEST_COUNT]:
            print("slowest: %6.1f s  %s" % (took, name))
        print("slowest: %d cases took %.0f s, %d at a time %.0f s" % (len(cases), sum(s for s, _ in seconds), jobs, time.monotonic() - began))
    print("%(passed)d passed, %(failed)d failed, %(skipped)d skipped" % counts)
    return 1 if counts["failed"] else 0


def parse(doc, **more):
    """Parses the usual arguments; more: further ones with their defaults."""
    a = add_arguments(argparse.ArgumentParser(description=doc, formatter_class=argparse.RawDescriptionHelpFormatter))
    for name, default in more.items():
        a.add_argument("--" + name, type=type(default), default=default)
    return a.parse_args()
