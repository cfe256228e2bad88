// Ranking, states, start times and metrics of a report.

import KVBase
import Testing

@testable import HealthCore

@Suite struct HealthReportTests {
    private let group = Subject.group(GroupID(1))

    private func finding(
        _ code: FindingCode, _ severity: FindingSeverity, _ about: Subject...,
        related: [Subject] = [], text: String = ""
    ) -> Finding {
        Finding(code, severity, about: about, related: related, text: text, advice: "")
    }

    private func report(_ findings: [Finding]) -> HealthReport {
        var tracker = HealthTracker()
        return tracker.report(findings, now: .origin, wallClock: 1)
    }

    @Test func causesAreDeclaredBeforeTheirEffects() {
        for (index, code) in FindingCode.allCases.enumerated() {
            #expect(Set(code.causes).isSubset(of: FindingCode.allCases[...index]), "\(code)")
        }
    }

    @Test func aZonePrecedesItsNodesAndTheirGroups() {
        let found = report([
            finding(.groupUnavailable, .critical, group, related: [.node("a")]),
            finding(.nodeDown, .warning, .node("other")), finding(.nodeDown, .warning, .node("a")),
            finding(.nodeDown, .warning, .zone("z"), related: [.node("a")]),
        ]).findings
        #expect(found.map { $0.subjects[0].name } == ["z", "a", "1", "other"])
        #expect(found.map(\.causedBy) == [nil, .nodeDown, .nodeDown, nil])
    }

    @Test func aDecommissionedNodeExplainsNothing() {
        let found = report([
            finding(.nodeDown, .notice, .node("a")), finding(.highLatency, .impaired),
        ]).findings
        #expect(found.map(\.code) == [.highLatency, .nodeDown])
        #expect(found.map(\.causedBy) == [nil, nil])
    }

    @Test func aLostQuorumComesFirst() {
        var lost = finding(.groupUnavailable, .critical, group, related: [.node("a")])
        (lost.isRootCause, lost.headline) = (true, "headline")
        let result = report([
            finding(.nodeDown, .warning, .node("a")), finding(.clientErrors, .impaired),
            finding(.groupUnavailable, .critical, .group(GroupID(2)), related: [.node("a")]), lost,
        ])
        #expect(result.findings.first?.identity == lost.identity)
        #expect(result.findings.last?.causedBy == .groupUnavailable)
        #expect(result.state == .unavailable && result.summary == "headline")
    }

    @Test func aNoticeCanExplainLatencyButANearLimitCannot() {
        let result = report([
            finding(.highLatency, .impaired), finding(.diskFull, .caution, .node("a")),
            finding(.authenticationOff, .notice), finding(.hotKey, .notice, text: "hot"),
        ])
        #expect(
            result.findings.map(\.code) == [.hotKey, .highLatency, .diskFull, .authenticationOff])
        #expect(result.state == .degraded && result.summary == "hot")
    }

    @Test func theSummaryExplainsTheState() {
        let result = report([
            finding(.singleRouter, .caution, text: "router"), finding(.hotKey, .notice),
        ])
        #expect(result.findings.first?.code == .hotKey)
        #expect(result.state == .atRisk && result.summary == "router")
    }

    @Test func severitiesKeepTheReleasedVerdicts() {
        let reports = FindingSeverity.allCases.map { report([finding(.groupUnavailable, $0)]) }
        #expect(
            reports.map(\.state) == [
                .healthy, .atRisk, .atRisk, .degraded, .degraded, .unavailable,
            ])
        #expect(
            reports.map(\.doctorVerdict) == [
                "healthy", "healthy", "degraded", "degraded", "degraded", "unavailable",
            ])
        #expect(
            reports.map(\.statusVerdict) == [
                "healthy", "healthy", "healthy", "healthy", "degraded", "unavailable",
            ])
        let backup = report([finding(.dataBackupLagging, .critical)])
        #expect(backup.state == .degraded && backup.statusVerdict == "unavailable")
    }

    @Test func missingDataIsUnknownUnlessSomethingHasFailed() {
        let missing = finding(.telemetryMissing, .notice)
        #expect(report([missing, finding(.domainMajority, .risk)]).state == .unknown)
        #expect(report([missing, finding(.nodeDown, .warning)]).state == .degraded)
    }

    @Test(arguments: [true, false])
    func aTakeoverIsUnknownUntilAllReportOrTimeRunsOut(allReport: Bool) {
        var tracker = HealthTracker()
        let outage = [finding(.groupUnavailable, .critical, group)]
        let early = tracker.report(outage, awaitsReports: true, now: .origin, wallClock: 1)
        #expect(early.state == .unknown && early.statusVerdict == "unavailable")
        #expect(early.findings.first?.code == .telemetryMissing)
        #expect(early.digests.map(\.code) == [.telemetryMissing])
        if allReport { _ = tracker.report([], now: .origin, wallClock: 2) }
        let now = Instant.origin + (allReport ? .seconds(1) : HealthTracker.takeoverGrace)
        let late = tracker.report(outage, awaitsReports: true, now: now, wallClock: 3)
        #expect(late.state == .unavailable)
    }

    @Test func startTimesFollowIdentityAndNotText() {
        var tracker = HealthTracker()
        func times(_ nodes: [String], at time: UInt64) -> [UInt64?] {
            let found = nodes.map { finding(.nodeDown, .warning, .node($0), text: "\(time)") }
            let result = tracker.report(found, now: .origin, wallClock: time)
            return [result.since] + result.findings.map(\.since)
        }
        #expect(times(["a"], at: 1) == [1, 1])
        #expect(times(["a", "b"], at: 2) == [1, 1, 2])
        #expect(times([], at: 3) == [3])
        #expect(times(["a"], at: 4) == [4, 4])
    }

    @Test func digestsAreBoundedAndNameOnlyTheWorst() {
        let full = (1...1_000).reversed().map {
            finding(.diskFull, .warning, .node("n\($0)"), .disk("/d"))
        }
        let digests = report(full + [finding(.diskFull, .caution, .node("a"))]).digests
        #expect(digests.map(\.counts) == [["warning": 1_000, "notice": 1]])
        #expect(digests.first?.daemons == "n1, n2, n3, n4, n5, n6, n7, n8 and 992 more")
        #expect(digests.first?.others == "disk /d")
    }

    @Test func relatedSubjectsAreBoundedPerKind() {
        let tables = (1...100).map { Subject.table("t\($0)") }
        let subjects = finding(.dataBackupLagging, .warning, related: tables + [group, group])
            .subjects
        #expect(subjects.count == Finding.relatedMax + 1 && subjects.last == group)
    }

    @Test func quorumIsLostWithTheReplicaThatEndsTheMajority() {
        let silences: [Nanoseconds] = [.seconds(1), .seconds(90), .seconds(40)]
        #expect(HealthPolicy.quorumLoss(replicas: 3, silences: silences) == .seconds(40))
        #expect(HealthPolicy.quorumLoss(replicas: 5, silences: silences) == .seconds(1))
        #expect(HealthPolicy.quorumLoss(replicas: 3, silences: [.seconds(1)]) == nil)
        #expect(HealthPolicy.quorumLoss(replicas: 2, silences: [.seconds(1)]) == .seconds(1))
    }

    @Test func onlyLargeChecksAreCached() {
        func results(items: Int) -> [UInt64] {
            var cache = CachedCheck<UInt64>()
            let times: [UInt64] = [0, 4, 5]
            return times.map { time in
                cache.value(items: items, now: .origin + .seconds(time)) { time }
            }
        }
        #expect(results(items: 100) == [0, 4, 5])
        #expect(results(items: 100_000) == [0, 0, 5])
    }
}
