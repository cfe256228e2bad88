// kvsim cluster: whole clusters under disturbances, one run for each seed.

import Glibc
import SimulationKit

struct ClusterRuns {
    private var seeds: UInt64?
    private var seed: UInt64?
    private var seconds: UInt64 = 20
    private var kinds: [Disturbance]?
    private var disturbancesMax = Int.max
    private var canary: ClusterCanary?
    private var revives = false
    private var isVerbose = false
    private var shrinks = true

    init(_ words: ArraySlice<String>) {
        var rest = words
        while let flag = rest.popFirst() {
            func value() -> String {
                guard let word = rest.popFirst() else { refuse("\(flag) needs a value") }
                return word
            }
            func number(_ most: UInt64) -> UInt64 {
                guard let number = UInt64(value()), number <= most else {
                    refuse("\(flag) takes a number up to \(most)")
                }
                return number
            }
            switch flag {
            case "--seeds": seeds = number(1_000_000_000)
            case "--seed": seed = number(.max / 2)
            case "--seconds": seconds = max(1, number(100_000))
            case "--disturbances": disturbancesMax = Int(number(1_000_000))
            case "--only": kinds = Self.kinds(value())
            case "--canary":
                let word = value()
                guard let canary = ClusterCanary(rawValue: word) else {
                    refuse("no canary named \(word)")
                }
                self.canary = canary
            case "--revive": revives = true
            case "--verbose": isVerbose = true
            case "--whole": shrinks = false
            case "--help":
                print(usage)
                exit(0)
            default: refuse("unknown option \(flag)")
            }
        }
    }

    private static func kinds(_ text: String) -> [Disturbance] {
        guard text != "none" else { return [] }
        return text.split(separator: ",").map { word in
            guard let kind = Disturbance(rawValue: String(word)) else {
                let known = Disturbance.allCases.map(\.rawValue).joined(separator: ", ")
                refuse("no disturbance named \(word); there are \(known)")
            }
            return kind
        }
    }

    func run() -> Int32 {
        let first = seed ?? 1
        let count = seeds ?? (seed == nil ? 20 : 1)
        let start = cpuSeconds()
        var simulated = 0.0
        var operations = 0
        var met: [String: Int] = [:]
        for seed in first..<first + count {
            if isVerbose {
                // Before the run, so that even a trap leaves the seed on the screen.
                print("seed \(seed)", terminator: ": ")
                fflush(nil)
            }
            let report = WholeCluster.run(
                ClusterOptions(
                    seed: seed, seconds: seconds, kinds: kinds, disturbancesMax: disturbancesMax,
                    canary: canary, revives: revives))
            simulated += Double(report.simulatedNanoseconds) / 1e9
            operations += report.reads + report.writes
            for (kind, count) in zip(Disturbance.allCases, report.disturbances) {
                met[kind.rawValue, default: 0] += count
            }
            if let trial = report.trial { met[trial.rawValue, default: 0] += 1 }
            if isVerbose { print(describe(report)) }
            if report.failure != nil {
                fail(report)
                return 1
            }
        }
        let elapsed = max(cpuSeconds() - start, 0.001)
        let names = Disturbance.allCases.map(\.rawValue) + Trial.allCases.map(\.rawValue)
        print("met: " + names.map { "\($0) \(met[$0] ?? 0)" }.joined(separator: ", "))
        print(
            "\(count) clusters passed: \(tenths(simulated / elapsed)) simulated seconds per CPU"
                + " second, \(operations) reads and writes")
        return 0
    }

    private func describe(_ report: ClusterReport) -> String {
        let done = zip(Disturbance.allCases, report.disturbances).filter { $0.1 > 0 }
            .map { "\($0.0.rawValue) \($0.1)" }.joined(separator: ", ")
        return "\(report.failure == nil ? "ok" : "failed"), digest "
            + "\(String(report.digest, radix: 16)), \(report.events) events, \(report.writes) writes, "
            + "\(report.reads) reads, \(report.errors) errors, \(report.fetches) fetches, "
            + "\(report.snapshots) snapshots, \(report.operationsDone) operations done, controllers "
            + "acted \(report.controllersActed) times; \(done)"
    }

    private func fail(_ report: ClusterReport) {
        func say(_ report: ClusterReport) {
            guard let failure = report.failure else { return }
            print(
                "seed \(report.options.seed) broke \(failure.rule) at \(failure.time) ms: \(failure.text)"
            )
            print("repeat with: \(report.options.command) --whole")
            fflush(nil)
        }
        say(report)
        guard shrinks else { return print(report.story.joined(separator: "\n")) }
        print("minimizing the failing run")
        let smallest = report.shrunk(say)
        print(smallest.story.joined(separator: "\n"))
        say(smallest)
    }
}
