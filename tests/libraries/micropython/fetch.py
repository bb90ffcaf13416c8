"""fetch.py DIRECTORY: unpacks umqtt.simple there. Its archive is made for MicroPython, and pip cannot install it.
SPDX-License-Identifier: Apache-2.0"""
import hashlib
import io
import os
import re
import sys
import tarfile
import urllib.parse
import urllib.request

from pip._internal.models.index import PyPI

NAME, VERSION = "micropython-umqtt.simple", "1.3.4"
SHA256 = "b6a2520239e3992c63a7de9370ee9b3d9d27819a90359c521f1c0f7ccab8d12f"


def read(url):
    with urllib.request.urlopen(url) as answer:
        return answer.read()


def main():
    page = "%s/%s/" % (os.environ.get("PIP_INDEX_URL", PyPI.simple_url).rstrip("/"), NAME.replace(".", "-"))
    link = re.search(r'href="([^"#]*%s-%s\.tar\.gz)' % (NAME, VERSION), read(page).decode()).group(1)
    archive = read(urllib.parse.urljoin(page, link))
    digest = hashlib.sha256(archive).hexdigest()
    assert digest == SHA256, "the archive has the digest " + digest

    os.makedirs(sys.argv[1] + "/umqtt", exist_ok=True)
    with tarfile.open(fileobj=io.BytesIO(archive)) as files, open(sys.argv[1] + "/umqtt/simple.py", "wb") as out:
        out.write(files.extractfile("%s-%s/umqtt/simple.py" % (NAME, VERSION)).read())


if __name__ == "__main__":
    main()
