"""What an operator sees of a cluster in kvctl, Prometheus and the console."""

import time

from playwright.sync_api import Error as BrowserError

#: No spare, no zones, no backups, no Alertmanager, no authentication.
STANDING_NOTICES = {"RK030", "RK033", "RK067", "RK068", "RK069", "RK070"}

BANNER = """() => [document.querySelector('.banner')?.dataset.health ?? null,
                   document.querySelector('.banner [data-code]')?.dataset.code ?? null]"""


def poll(check, seconds, what):
    """Repeats `check` until its assertions hold, slowly enough to leave the CPU to the daemons."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            return check()
        except AssertionError as error:
            if time.monotonic() > deadline:
                raise AssertionError(f"{what} did not come within {seconds:.0f} s: {error}") from None
        time.sleep(0.5)


class Observer:
    def __init__(self, cluster, monitoring, tab):
        self.cluster, self.monitoring, self._tab = cluster, monitoring, tab

    def assert_first_finding(self, code, subjects):
        """Of each kind in `subjects`, exactly those are named: a healthy node must not be blamed."""
        findings = self.cluster.json("doctor").get("findings")
        assert findings and findings[0]["code"] == code, findings
        for kind, names in subjects.items():
            first, *others = ({one["name"] for one in finding["subjects"] if one["kind"] == kind}
                              for finding in findings if finding["code"] == code)
            assert first.union(*others) == set(names), (kind, names, findings)
            # Each group has its own finding, with its own tables.
            assert first == set(names) or (kind == "table" and first), (kind, names, findings)

    def assert_causes(self, causes, unexplained=()):
        """`causes` has the subjects of each real cause by its code. No finding explains them, and every other one is
        an effect, or has a code in `unexplained`."""
        findings = self.cluster.json("doctor").get("findings", [])
        roots = [one for one in findings if not one.get("causedBy")]
        assert {one["code"] for one in roots} - STANDING_NOTICES - set(unexplained) == set(causes), findings
        assert findings[0]["code"] in causes, findings
        for code, subjects in causes.items():
            same = [one for one in findings if one["code"] == code]
            assert all(one in roots for one in same), (code, findings)
            for kind, names in subjects.items():
                named = {subject["name"] for one in same for subject in one["subjects"] if subject["kind"] == kind}
                assert named == set(names), (code, kind, names, findings)
        return findings

    def assert_agreement(self, health, code=None):
        """Every view shows this state, and those with findings show `code`."""
        doctor = self.cluster.json("doctor")
        assert doctor.get("health") == health, doctor
        status = self.cluster.json("status")
        banner, first = self._read_console(status)
        # Only an active controller exports the state, so no series means unknown.
        states = self._labels("kvcontroller_health == 1", "state") or ["unknown"]
        views = {"status": status.get("health"), "console": banner, "metrics": ",".join(states)}
        assert set(views.values()) == {health}, views
        if code == "RK007":
            # Made by kvctl itself. The other views have no source, and must not show stale findings.
            assert first is None and not self.exported_findings(), (first, self.exported_findings())
        elif code:
            assert first == code, f"the console's first finding is {first}"
            assert code in self.exported_findings(), self.exported_findings()
        else:
            assert first is None or first in STANDING_NOTICES, f"the console's first finding is {first}"
            assert self.exported_findings() <= STANDING_NOTICES, self.exported_findings()

    def assert_no_incident(self):
        """Nothing is reported but the standing notices of a test cluster."""
        findings = [one for one in self.cluster.json("doctor").get("findings", []) if one["code"] not in STANDING_NOTICES]
        assert not findings, findings
        self.assert_agreement("healthy")

    def exported_findings(self):
        return set(self._labels("kvcontroller_findings > 0", "code"))

    def _read_console(self, status):
        """The tab must update itself. Only a failover moves it, because the active controller serves the console."""
        active = next((one["name"] for one in status.get("controllers", []) if one["acting"]), None)
        try:
            if active and not self._tab.url.startswith(url := f"http://{self.cluster.daemons[active]['admin']}/console/"):
                self._tab.goto(url)
            return self._tab.evaluate(BANNER)
        except BrowserError as error:
            # The page also follows a failover by itself, and cannot be read while it does.
            raise AssertionError(error.message) from None

    def _labels(self, expression, label):
        return [series["metric"][label] for series in self.monitoring.prometheus.query(expression)]
