#!/bin/bash
# a cluster of the last release is upgraded with dnf under load
. tests/lab/cases/75-released.sh
