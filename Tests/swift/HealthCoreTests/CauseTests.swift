// The evidence that links an effect to its cause.

import HealthCore
import KVBase
import TelemetryCore
import Testing

private struct Timeline {
    private var tracker = HealthTracker()
    private var second: UInt64 = 1_000

    init() { run(100) }

    /// Reports the findings once a second, and returns the last report.
    @discardableResult
    mutating func run(_ seconds: UInt64, _ findings: Finding...) -> HealthReport {
        let reports = (0..<seconds).map { _ in
            second += 1
            return tracker.report(
                findings, now: .origin + .seconds(second), wallClock: second * 1_000)
        }
        return reports[reports.count - 1]
    }
}

private func finding(
    _ code: FindingCode, _ severity: FindingSeverity = .warning, _ about: Subject...,
    related: [Subject] = [], isKnown: Bool = false
) -> Finding {
    Finding(
        code, severity, about: about, related: related, text: "", advice: "own advice",
        isKnownError: isKnown)
}

extension HealthReport {
    fileprivate func cause(of code: FindingCode) -> FindingCode? {
        findings.first { $0.code == code }?.causedBy
    }
}

@Suite struct CauseTests {
    private var timeline = Timeline()
    private let latency = finding(.highLatency, .impaired)
    private let hotKey = finding(.hotKey, .notice)
    private let group = Subject.group(GroupID(1))

    @Test(arguments: [(5, true), (30, false)] as [(UInt64, Bool)])
    mutating func aCauseMayBeDetectedLateButNotBeginLate(lead: UInt64, isCause: Bool) {
        timeline.run(lead, latency)
        let report = timeline.run(5, latency, hotKey)
        #expect(report.cause(of: .highLatency) == (isCause ? .hotKey : nil))
        #expect(report.findings.first?.code == (isCause ? .hotKey : .highLatency))
    }

    @Test mutating func anEffectCountsFromItsBeginningAndNotItsDetection() {
        var sustained = latency
        sustained.age = .seconds(30)
        let report = timeline.run(1, sustained, hotKey)
        #expect(report.cause(of: .highLatency) == nil)
        #expect(report.findings.first?.since == report.since - 30_000)
    }

    @Test(arguments: [(20, true), (90, false)] as [(UInt64, Bool)])
    mutating func aCauseMayPause(gap: UInt64, isCause: Bool) {
        timeline.run(60, latency, hotKey)
        timeline.run(gap, latency)
        #expect(
            timeline.run(1, latency, hotKey).cause(of: .highLatency) == (isCause ? .hotKey : nil))
    }

    @Test mutating func aLimitCountsFromWhenItIsReached() {
        let (near, full) = (
            finding(.diskFull, .caution, .node("a")), finding(.diskFull, .warning, .node("a"))
        )
        timeline.run(60, near, latency)
        #expect(timeline.run(1, full, latency).cause(of: .highLatency) == nil)

        timeline.run(100)
        timeline.run(60, full, latency)
        timeline.run(5, near, latency)
        #expect(timeline.run(1, full, latency).cause(of: .highLatency) == .diskFull)
    }

    @Test mutating func aRecentSuspectIsPreferredToAnOldOne() {
        let failed = finding(.diskFault, .warning, .node("a"), isKnown: true)
        timeline.run(600, failed)
        #expect(timeline.run(5, failed, hotKey, latency).cause(of: .highLatency) == .hotKey)
    }

    @Test mutating func exhaustedDescriptorsExplainTheirNodeOnly() throws {
        let limit = try #require(
            LimitCheck(percent: 80).resources(
                of: .node("a"), connections: nil, descriptors: ResourceUsage(used: 20, limit: 20)))
        let report = timeline.run(
            5, finding(.diskFault, .warning, .node("b")), finding(.diskFault, .warning, .node("a")),
            limit, latency)
        #expect(
            report.findings.map(\.code) == [.connectionLimit, .diskFault, .diskFault, .highLatency])
        #expect(report.findings.map(\.causedBy) == [nil, nil, .connectionLimit, .connectionLimit])
        #expect(report.findings[1...2].map(\.advice) == ["own advice", "resolve RK086 first"])
    }

    @Test(arguments: [true, false])
    mutating func aKnownErrorIsNotBlamedOnAnotherFinding(isKnown: Bool) {
        let report = timeline.run(
            5, finding(.groupUnavailable, .critical, group),
            finding(.dataBackupLagging, related: [group], isKnown: isKnown))
        #expect(report.cause(of: .dataBackupLagging) == (isKnown ? nil : .groupUnavailable))
    }

    @Test mutating func aSecondLostReplicaHasItsOwnCause() {
        timeline.run(60, finding(.underReplicated, .warning, group, related: [.node("a")]))
        let report = timeline.run(
            1, finding(.underReplicated, .warning, group, related: [.node("a"), .node("b")]),
            finding(.nodeDown, .warning, .node("b")))
        #expect(report.cause(of: .underReplicated) == .nodeDown)
    }

    @Test func problemsFromBeforeATakeoverAreSimultaneous() {
        var tracker = HealthTracker()
        var backup = finding(.dataBackupLagging, related: [group])
        backup.since = 1_000
        let report = tracker.report(
            [backup, finding(.groupUnavailable, .critical, group)], now: .origin + .seconds(900),
            wallClock: 900_000)
        #expect(report.cause(of: .dataBackupLagging) == .groupUnavailable)
    }

    @Test mutating func aKillExplainsOnlyWhatFollowsAtOnce() {
        let kill = finding(.outOfMemory, .risk, .node("a"), isKnown: true)
        timeline.run(20, latency)
        #expect(timeline.run(1, kill, latency).cause(of: .highLatency) == .outOfMemory)
        timeline.run(600, kill)
        #expect(timeline.run(1, kill, latency).cause(of: .highLatency) == nil)
    }

    @Test(arguments: [(2, false), (20, true)] as [(UInt64, Bool)])
    mutating func aLostQuorumDoesNotResolveAMissingReplica(lasted: UInt64, isKept: Bool) {
        let missing = finding(.underReplicated, .warning, group)
        let lost = finding(.groupUnavailable, .critical, group)
        timeline.run(lasted, missing, finding(.underReplicated, .warning, .group(GroupID(2))))
        #expect(timeline.run(30, lost).masked.map(\.identity) == (isKept ? [missing.identity] : []))
        #expect(timeline.run(1).masked.isEmpty)
    }
}

@Suite struct HostCheckTests {
    private let daemons: [Subject] = [.node("n"), .router("r"), .controller("c")]
    private let down = [
        finding(.nodeDown, .warning, .node("n")), finding(.routerDown, .risk, .router("r")),
        finding(.controllerMissing, .warning, .controller("c")),
    ]

    private func hosts(_ findings: [Finding], at host: String = "10.0.0.2", up: Subject? = nil)
        -> [Finding]
    {
        let members = daemons.map { HostCheck.Member($0, at: "\(host):7400", isUp: $0 == up) }
        return HostCheck.findings(
            members + [HostCheck.Member(.node("alone"), at: "10.0.0.3:7400", isUp: false)],
            given: findings + [finding(.nodeDown, .warning, .node("alone"))])
    }

    @Test func aDeadHostExplainsItsDaemons() {
        var tracker = HealthTracker()
        let report = tracker.report(down + hosts(down), now: .origin, wallClock: 1)
        #expect(report.findings.first?.subjects == [.host("10.0.0.2")] + daemons)
        #expect(report.findings.map(\.causedBy) == [nil, .hostDown, .hostDown, .hostDown])
        #expect(!report.findings.contains { $0.advice == "own advice" })
    }

    @Test func aDeadHostExplainsThatOneRouterIsLeft() {
        var timeline = Timeline()
        let single = finding(.singleRouter, .caution)
        #expect(timeline.run(5, single).cause(of: .singleRouter) == nil)
        var tracker = HealthTracker()
        let report = tracker.report(down + hosts(down) + [single], now: .origin, wallClock: 1)
        #expect(report.findings.filter { $0.causedBy == nil }.map(\.code) == [.hostDown])
    }

    @Test func anySignOfLifeClearsTheHost() {
        #expect(hosts(down, up: .controller("c")).isEmpty, "it responds, but has lost its data")
        #expect(hosts(Array(down.dropFirst())).isEmpty, "its node is in maintenance")
        #expect(hosts(down + [finding(.nodeUnreachable, .warning, .node("n"))]).isEmpty)
        #expect(hosts(down, at: "127.0.0.1").isEmpty)
    }

    @Test func aZoneWithOtherHostsIsTheBetterExplanation() {
        func zone(_ nodes: Subject...) -> Finding {
            finding(.nodeDown, .warning, .zone("z"), related: nodes)
        }
        #expect(hosts(down + [zone(.node("n"), .node("alone"))]).isEmpty)
        #expect(hosts(down + [zone(.node("n"))]).count == 1)
    }
}

@Suite struct MemoryCheckTests {
    private func findings(used: UInt64, followsKill: Bool = false, minutes: UInt64 = 1) -> [Finding]
    {
        MemoryCheck.findings(
            of: .node("a"),
            MemoryState(usage: ResourceUsage(used: used, limit: 100), followsKill: followsKill),
            uptime: .seconds(minutes * 60))
    }

    @Test func pressureIsAnnouncedBeforeItHurts() {
        #expect(
            [89, 90, 96, 97].map { findings(used: $0).first?.severity } == [
                nil, .caution, .caution, .impaired,
            ])
    }

    @Test func aKillIsReportedForAnHour() {
        #expect(findings(used: 1, followsKill: true, minutes: 59).map(\.code) == [.outOfMemory])
        #expect(findings(used: 1, followsKill: true, minutes: 60).isEmpty)
    }
}
