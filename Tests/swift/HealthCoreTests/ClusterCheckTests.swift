// The checks of partitions, operations, limits, certificates and missing telemetry.

import HealthCore
import KVBase
import TelemetryCore
import Testing

@Suite struct PartitionCheckTests {
    private func subjects(_ links: [(Subject, String)], silence: UInt64 = 0) -> [[String]] {
        PartitionCheck.findings(
            links.map {
                .init(
                    from: $0.0, toNode: $0.1, address: "192.0.2.1:7400", silence: .seconds(silence))
            }
        ).map { $0.subjects.map(\.name) }
    }

    @Test func aPairGetsOneFinding() {
        #expect(subjects([(.node("a"), "b")]) == [["b", "a"]])
        #expect(subjects([(.node("a"), "b"), (.node("b"), "a")]) == [["a", "b"]])
    }

    @Test func theIsolatedDaemonComesFirst() {
        #expect(subjects([(.router("r"), "b"), (.router("r"), "a")]) == [["r", "a", "b"]])
        #expect(
            subjects([(.node("d"), "e"), (.node("a"), "z"), (.node("z"), "b")]) == [
                ["z", "a", "b"], ["e", "d"],
            ])
    }

    @Test func aSilentNodeIsNotPartitioned() {
        #expect(subjects([(.node("a"), "b")], silence: 3).isEmpty)
    }
}

@Suite struct StuckOperationCheckTests {
    private typealias Operation = StuckOperationCheck.Operation
    private var check = StuckOperationCheck()

    private func operation(
        _ id: UInt32, _ activity: Operation.Activity = .working(unreportedBytes: 0),
        parent: UInt32 = 0,
        groups: [UInt32] = [], progress: UInt64 = 0
    ) -> Operation {
        Operation(
            id: id, parent: parent, groups: groups.map { GroupID($0) }, activity: activity,
            progress: [progress])
    }

    private mutating func stuck(at second: UInt64, _ operations: [Operation]) -> [UInt32] {
        check.observe(operations, after: .seconds(300), now: .origin + .seconds(second)).map(\.id)
    }

    @Test mutating func progressAndPausesRestartTheClock() {
        #expect(stuck(at: 0, [operation(1), operation(2)]) == [])
        #expect(stuck(at: 299, [operation(1)]) == [])
        #expect(stuck(at: 300, [operation(1), operation(2)]) == [1])
        #expect(stuck(at: 600, [operation(1, progress: 1), operation(2)]) == [2])
    }

    @Test mutating func onlyTheHeadOfAQueueIsStuck() {
        let all = [
            operation(1, .waiting, groups: [9]), operation(2, parent: 1, groups: [1]),
            operation(3, .waiting), operation(4, .waiting, groups: [1]),
            operation(5, .waiting, groups: [2]),
        ]
        #expect(stuck(at: 0, all) == [])
        #expect(stuck(at: 300, all) == [2, 5])
        #expect(stuck(at: 301, [all[2]]) == [])
        #expect(stuck(at: 600, [all[2]]) == [3])
    }

    @Test mutating func aLargeVerificationGetsMoreTime() {
        let large = [operation(1, .working(unreportedBytes: 8 << 30))]
        #expect(stuck(at: 0, large) == [])
        #expect(stuck(at: 1_323, large) == [])
        #expect(stuck(at: 1_324, large) == [1])
    }
}

@Suite struct LimitCheckTests {
    private let check = LimitCheck(percent: 80)

    @Test func percentagesOfExabytesDoNotOverflow() {
        #expect(UInt64(1 << 60).percent(of: 1 << 63) == 12)
        #expect(check.disk(freeBytes: 1 << 60, totalBytes: 1 << 63, isFull: false) == .caution)
    }

    @Test func disks() {
        let free: [UInt64] = [.max, 201, 200, 50, 49]
        let found = free.map { check.disk(freeBytes: $0, totalBytes: 1_000, isFull: false) }
        #expect(found == [nil, nil, .caution, .caution, .warning])
        #expect(check.disk(freeBytes: 0, totalBytes: 0, isFull: false) == nil)
        #expect(check.disk(freeBytes: 900, totalBytes: 1_000, isFull: true) == .warning)
    }

    @Test func tables() {
        let counts: [UInt64] = [3_999, 4_000, 7_999, 8_000]
        let found = counts.map { check.tables($0, limit: 10_000)?.severity }
        #expect(found == [nil, .notice, .notice, .caution])
    }

    @Test func theFullerResourceDecides() {
        func severity(_ connections: UInt64?, _ descriptors: UInt64) -> FindingSeverity? {
            check.resources(
                of: .router("r"),
                connections: connections.map { ResourceUsage(used: $0, limit: 100) },
                descriptors: ResourceUsage(used: descriptors, limit: 1_000))?.severity
        }
        #expect(severity(79, 799) == nil)
        #expect(severity(80, 100) == .caution)
        #expect(severity(nil, 800) == .caution)
        #expect(severity(100, 900) == .impaired)
    }
}

@Suite struct DaemonCheckTests {
    @Test func externalCertificatesAreReportedEarliestFirst() {
        func finding(at second: UInt64) -> Finding? {
            let all: [(String, UInt64)] = [("late", 25_000), ("early", 20_000), ("managed", 1)]
            return CertificateCheck.finding(
                all.map { name, end in
                    (
                        .node(name),
                        CertificateValidity(
                            use: "daemon", expires: Timestamp(milliseconds: end),
                            isManaged: name == "managed")
                    )
                }, before: .seconds(10), now: Timestamp(milliseconds: second * 1_000))
        }
        #expect(finding(at: 9) == nil)
        #expect(finding(at: 10)?.subjects == [.node("early")])
        #expect(finding(at: 19)?.subjects == [.node("early"), .node("late")])
        #expect(finding(at: 19)?.severity == .caution)
        #expect(finding(at: 21)?.severity == .risk)
    }

    @Test func silenceCountsOnlyWhileTheControllerWatches() {
        var check = MissingTelemetryCheck()
        func silent(at second: UInt64) -> [Subject]? {
            check.observe(
                [
                    (.node("new"), nil), (.node("well"), .seconds(2)),
                    (.router("hung"), .seconds(60)),
                ],
                now: .origin + .seconds(second))?.subjects
        }
        for second in 0..<UInt64(10) { #expect(silent(at: second) == nil) }
        #expect(silent(at: 10) == [.node("new"), .router("hung")])
        #expect(silent(at: 30) == nil)
    }
}
