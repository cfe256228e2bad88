"""Encodes telemetry frames, as TelemetryMessage.swift lays them out. Times are seconds."""

import struct

from fake_cluster import blob, sequence

TELEMETRY = 64
FEATURE = "telemetry"
INTERVAL, BACKLOG = 2, 15
TRAFFIC, CPU, MEMORY, DESCRIPTORS, CERTIFICATE, STOPPING, OVERDUE, CONNECTIONS, DISK, COPIED, FOLLOWERS = range(1, 12)
ABORTS = 15


def numbers(*values):
    return struct.pack(f"<{len(values)}Q", *map(int, values))


def traffic(latencies, errors=0):
    """`latencies`: the number of requests in each histogram bucket."""
    return numbers(sum(latencies), errors, 50 << len(latencies)) + sequence([numbers(count) for count in latencies])


def report(uptime, fields):
    return numbers(uptime * 1e9, INTERVAL * 1e9) + b"".join(bytes([tag]) + blob(value) for tag, value in fields.items())


def message(uptime, reports):
    return numbers(1, uptime * 1e9) + sequence([blob(one) for one in reports])
