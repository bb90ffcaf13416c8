"""Topics and client identifiers that no other case uses.  SPDX-License-Identifier: Apache-2.0"""
import random


def topic(name):
    return "e2e/%d/%s" % (random.getrandbits(40), name)


def unique_id():
    return "ps-%d" % random.getrandbits(40)


def unique_name(what):
    return "%s-%d" % (what, random.getrandbits(30))
