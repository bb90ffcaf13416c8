"""The mock cluster of librdkafka, as a program.  SPDX-License-Identifier: Apache-2.0

It prints its addresses, and confirms each command of its input with a line: topic NAME PARTITIONS, topic-error NAME CODE,
produce-errors CODE..., clear-errors, down, up."""
import contextlib
import ctypes
import socket
import sys
from ctypes import c_char_p, c_int, c_size_t, c_void_p

BROKERS = 3


def disable_nagle():
    """As Kafka does. Connections inherit it from the listeners of the mock."""
    for fd in range(3, 64):
        with contextlib.suppress(OSError), socket.fromfd(fd, socket.AF_INET, socket.SOCK_STREAM) as s:
            s.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)


def main():
    k = ctypes.CDLL("librdkafka.so.1")
    for f in (k.rd_kafka_conf_new, k.rd_kafka_new, k.rd_kafka_mock_cluster_new):
        f.restype = c_void_p
    k.rd_kafka_mock_cluster_bootstraps.restype = c_char_p
    handle = c_void_p(k.rd_kafka_new(0, c_void_p(k.rd_kafka_conf_new()), ctypes.create_string_buffer(200), c_size_t(200)))
    cluster = c_void_p(k.rd_kafka_mock_cluster_new(handle, BROKERS))
    disable_nagle()
    print(k.rd_kafka_mock_cluster_bootstraps(cluster).decode(), flush=True)
    for verb, *words in map(str.split, sys.stdin):
        if verb == "topic":
            k.rd_kafka_mock_topic_create(cluster, words[0].encode(), int(words[1]), BROKERS)
        elif verb == "topic-error":
            k.rd_kafka_mock_topic_set_error(cluster, words[0].encode(), int(words[1]))
        elif verb == "produce-errors":
            k.rd_kafka_mock_push_request_errors_array(cluster, 0, c_size_t(len(words)), (c_int * len(words))(*map(int, words)))
        elif verb == "clear-errors":
            k.rd_kafka_mock_clear_request_errors(cluster, 0)
        else:
            for broker in range(1, BROKERS + 1):
                getattr(k, "rd_kafka_mock_broker_set_" + verb)(cluster, broker)
        print("done", flush=True)


if __name__ == "__main__":
    main()
