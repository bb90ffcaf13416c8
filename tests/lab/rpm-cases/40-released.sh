#!/bin/bash
# a cluster of an older release is upgraded with dnf under load
. tests/lab/cases/75-released.sh
