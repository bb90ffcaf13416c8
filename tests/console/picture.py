"""A picture of the overview for the README.  SPDX-License-Identifier: Apache-2.0"""
import time

import overview_cases
import world

SECONDS = 150  # of load, so that the plots show data


def take(args):
    shared = world.SharedCluster(args)
    bench = None
    try:
        shared.open()
        w = shared.world("picture")
        bench = overview_cases.load(w, SECONDS + 60, clients=120, rate=2400)
        time.sleep(SECONDS)
        w.sign_in()
        w.set_appearance(height=1020)  # down to the end of the table of nodes
        w.until(lambda: len(w.all(".rates .plot:nth-child(2) .line")) == 3, "no lines")
        time.sleep(6)  # until the second answer, which has the processor time
        w.driver.save_screenshot(args.screenshot)
        print("written: " + args.screenshot)
    finally:
        if bench:
            bench.terminate()
            bench.wait()
        shared.close()
    return 0
