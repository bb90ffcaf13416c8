"""Reads what meter.c measures in a node.  SPDX-License-Identifier: Apache-2.0"""
import ctypes
import mmap
import os
import subprocess
import time

from programs import program

Stack = ctypes.c_uint64 * 32


class Readings(ctypes.Structure):
    _fields_ = [("allocated_bytes", ctypes.c_uint64), ("allocated_bytes_max", ctypes.c_uint64),
                ("allocated_bytes_min", ctypes.c_uint64), ("rise_bytes_max", ctypes.c_uint64), ("turn_count", ctypes.c_uint64),
                ("turn_usec_max", ctypes.c_uint64), ("longest_turn", Stack), ("crash", Stack)]


def attach_meter(node):
    """Makes each start of the node load the meter, and returns its live readings."""
    path = node.file("meter", "\0" * ctypes.sizeof(Readings))
    node.wrapper += ["env", "LD_PRELOAD=" + program("meter.so"), "METER_FILE=" + path]
    with open(path, "r+b") as f:
        return Readings.from_buffer(mmap.mmap(f.fileno(), 0))


def processor_seconds(node):
    """The figures in /proc are cut to hundredths twice, which makes a small cost look a quarter smaller."""
    clock = ctypes.c_int()
    if error := ctypes.CDLL(None).clock_getcpuclockid(node.process.pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime(clock.value)


def symbols(broker, stack):
    """The functions of a stack with their lines, innermost first."""
    offsets = [*stack, 0]
    offsets = offsets[:offsets.index(0)]
    if not offsets:
        return []

    # A return address belongs to the line after the call.
    command = ["addr2line", "--functions", "--inlines", "--pretty-print", "--basenames", "-e", broker, *(hex(o - 1) for o in offsets)]
    lines = subprocess.run(command, capture_output=True, text=True, check=True).stdout.splitlines()
    return [line.replace(" (inlined by) ", "").partition(" (discriminator")[0] for line in lines]
