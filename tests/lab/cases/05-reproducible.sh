#!/bin/bash
# the same source gives the same packages, in another directory, at another time, in another language
check "built again in another directory" env WORK="$work/again/with/a/longer/name" OUT="$work/deb" TZ=Pacific/Apia LC_ALL=C.UTF-8 \
    sh -c 'umask 027; scripts/package/build-deb'
for d in build/deb/*_"$version"_*.deb; do
    check "$(basename "$d") is the same, byte by byte" cmp "$d" "$work/deb/$(basename "$d")"
done

# Files that a purge leaves behind and that belong to systemd, which the package installs if it is missing.
theirs='^/(root/[.]ssh|var/(cache|lib|log)/private|var/lib/systemd/(coredump|pstore))/?$'
check "piuparts installs, removes and purges them in a minimal Debian without errors" piuparts -d bookworm --no-eatmydata -I "$theirs" \
    -m "$(apt-get indextargets --format '$(REPO_URI)' | head -1) main" build/deb/bilrost{,-connect,-tools,-dev,-doc}_"$version"_*.deb
