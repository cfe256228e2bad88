"""Prometheus and Alertmanager with the shipped rules and routes, in compressed time."""

import contextlib
import http.server
import json
import math
import os
import re
import socket
import subprocess
import threading
from pathlib import Path

import yaml
from conftest import REPOSITORY, free_port, wait_for
from prometheus import Prometheus

SHIPPED = REPOSITORY / "dashboards" / "prometheus"
#: Divides every duration of the rules and routes. The daemons run in real time, so the rules see a failover as this
#: many times longer than it is. With a larger factor, it would outlast the shortest `for`.
SPEEDUP = 15
#: Real seconds per minute of the rules.
MINUTE = 60 / SPEEDUP
PAGER, TICKETS, HEARTBEAT = "on-call", "working-day", "dead-mans-switch"

UNIT_MILLIS = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": 86_400_000, "w": 604_800_000}
TERM = re.compile(r"(\d+)(ms|[smhdw])")
#: Does not match within a name, such as `rate5m` or `p99_5m`.
DURATION = re.compile(rf"\b(?:{TERM.pattern})+\b")
TIMED_KEYS = {"expr", "for", "keep_firing_for", "interval", "scrape_interval", "evaluation_interval",
              "group_wait", "group_interval", "repeat_interval", "resolve_timeout"}


def compress(text):
    def divide(match):
        millis = sum(int(count) * UNIT_MILLIS[unit] for count, unit in TERM.findall(match[0]))
        # Rounds up: `offset 1ms` selects the previous evaluation.
        return f"{math.ceil(millis / SPEEDUP)}ms"
    return DURATION.sub(divide, text)


def load_compressed(path):
    def visit(value):
        if isinstance(value, dict):
            return {key: compress(item) if key in TIMED_KEYS else visit(item) for key, item in value.items()}
        return [visit(item) for item in value] if isinstance(value, list) else value
    return visit(yaml.safe_load(path.read_text()))


class Monitoring(contextlib.ExitStack):
    """Monitors one cluster, and records the notifications of every receiver."""

    def __init__(self, directory, logs):
        super().__init__()
        self._directory, self._logs, self._notifications = directory, logs, []
        # Prometheus sends alerts before Alertmanager starts, so no other test run may take the port meanwhile.
        self._reservation = self.enter_context(socket.socket())
        self._reservation.bind(("127.0.0.1", 0))
        self._address, self._manager = f"127.0.0.1:{free_port()}", f"127.0.0.1:{self._reservation.getsockname()[1]}"
        self.prometheus = Prometheus(f"http://{self._address}")

    def start_prometheus(self, controllers):
        """`controllers`: the admin addresses for service discovery."""
        config = load_compressed(SHIPPED / "prometheus.yml")
        for pattern in config["rule_files"]:
            for path in SHIPPED.glob(pattern):
                self._write(path.relative_to(SHIPPED), load_compressed(path))
        config["alerting"]["alertmanagers"] = [{"static_configs": [{"targets": [self._manager]}]}]
        config["scrape_configs"] = [job | {
            "file_sd_configs": [],
            "http_sd_configs": [{"url": f"http://{address}/targets/{job['job_name']}",
                                 "refresh_interval": compress("1m")} for address in controllers],
            # Labels of a real site: two that all targets share, and one that differs within each job.
            "relabel_configs": [
                {"target_label": "cluster", "replacement": config["global"]["external_labels"]["cluster"]},
                {"target_label": "env", "replacement": "production"},
                {"target_label": "zone", "source_labels": ["instance"], "regex": r".*(\d)", "replacement": "rack-$1"}],
        } for job in config["scrape_configs"]]
        self._spawn("prometheus", f"--config.file={self._write('prometheus.yml', config)}",
                    f"--storage.tsdb.path={self._directory}/tsdb", f"--web.listen-address={self._address}",
                    f"--rules.alert.resend-delay={compress('1m')}", f"--query.lookback-delta={compress('5m')}")

    def start_alertmanager(self, targets):
        """Waits for that many targets first: discovery takes 5 s of real time, in which the rules see no cluster."""
        def is_scraping():
            with contextlib.suppress(OSError):
                states = [(one["health"], one["lastError"]) for one in self.prometheus.targets()]
                assert states == [("up", "")] * targets, states
                assert not (critical := self.alerts(severity="critical")), critical
                return True
        wait_for(is_scraping, 60, f"{targets} targets without a critical alert")

        config = load_compressed(SHIPPED / "alertmanager.example.yml")
        webhook = {"url": self._serve_webhook(), "send_resolved": True}
        config["receivers"] = [{"name": one["name"], "webhook_configs": [webhook]} for one in config["receivers"]]
        self._reservation.close()
        self._spawn("prometheus-alertmanager", f"--config.file={self._write('alertmanager.yml', config)}",
                    f"--storage.path={self._directory}/alertmanager", f"--web.listen-address={self._manager}",
                    "--cluster.listen-address=")

    def alerts(self, states=("pending", "firing"), **labels):
        """The names of the matching alerts in Prometheus, inhibited or not."""
        return {alert["labels"]["alertname"] for alert in self.prometheus.ask("alerts")["alerts"]
                if alert["state"] in states and labels.items() <= alert["labels"].items()}

    def notifications(self, receiver, status="firing"):
        return [one for one in self._notifications if (one["receiver"], one["status"]) == (receiver, status)]

    def delivered(self, receiver):
        """The alert names that a receiver got, each once per notification."""
        return [name for one in self.notifications(receiver)
                for name in sorted({alert["labels"]["alertname"] for alert in one["alerts"]})]

    def rule_failures(self):
        """Log lines about an expression or a template that failed, even once."""
        return re.findall(r".*(?:Evaluating rule|Expanding alert template) failed.*",
                          (self._logs / "prometheus.log").read_text())

    def _write(self, name, content):
        path = self._directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(yaml.safe_dump(content))
        return path

    def _spawn(self, program, *flags):
        with (self._logs / f"{program}.log").open("w") as log:
            process = subprocess.Popen([program, *flags], stdout=log, stderr=log, start_new_session=True,
                                       env=os.environ | {"GOGC": "400"})
        self.callback(process.wait)
        self.callback(process.kill)
        # Compressed time needs several daemons' shares of the CPU. Without them, scrapes time out on a saturated
        # machine, and healthy targets page. Only root may raise a session's share.
        with contextlib.suppress(OSError):
            Path(f"/proc/{process.pid}/autogroup").write_text("-10")

    def _serve_webhook(self):
        notifications = self._notifications

        class Handler(http.server.BaseHTTPRequestHandler):
            def do_POST(self):
                notifications.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
                self.send_response(200)
                self.end_headers()

            def log_message(self, *arguments):
                pass

        server = self.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        self.callback(server.shutdown)
        return f"http://127.0.0.1:{server.server_port}/"
