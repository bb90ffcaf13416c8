"""Paths of the source tree.  SPDX-License-Identifier: Apache-2.0"""
import os

TOP = os.path.normpath(os.path.join(os.path.dirname(os.path.abspath(__file__)), "../../.."))
NODE_MODULES = os.path.join(TOP, "build/npm/node_modules")
BENCH = os.path.join(TOP, "build/bilrost-bench")
