// kvsim cluster: whole clusters under disturbances, one run for each seed.

import ClusterSimulator
import Glibc

struct ClusterRuns {
    private var seeds: UInt64?
    private var seed: UInt64?
    private var seconds: UInt64 = 20
    private var kinds: [Disturbance]?
    private var disturbancesMax = Int.max
    private var canary: ClusterCanary?
    private var revives = false
    private var handsOver = false
    private var isFaulty = false
    private var publishes = false
    private var restores = false
    private var isVerbose = false
    private var shrinks = true
    private var keepsGoing = false
    /// CPU seconds after which no further seed starts.
    private var budget: UInt64?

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
            case "--backups": restores = true
            case "--handovers": handsOver = true
            case "--faulty": isFaulty = true
            case "--pubsub": publishes = true
            case "--verbose": isVerbose = true
            case "--whole": shrinks = false
            case "--keep-going": keepsGoing = true
            case "--budget": budget = max(1, number(100_000_000))
            case "--help":
                print(usage)
                exit(0)
            default: refuse("unknown option \(flag)")
            }
        }
        if revives, restores { refuse("--revive cannot be used with --backups") }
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
        let count = seeds ?? (budget != nil ? 1_000_000_000 : seed == nil ? 20 : 1)
        var summary = ClusterSummary()
        for seed in first..<first + count {
            if let budget, cpuSecondsOfRuns >= Double(budget) { break }
            var options = ClusterOptions(
                seed: seed, seconds: seconds, kinds: kinds, disturbancesMax: disturbancesMax,
                canary: canary, revives: revives, restores: restores, handsOver: handsOver,
                isFaulty: isFaulty)
            options.publishes = publishes
            let report =
                isVerbose && count == 1
                ? ForkedRun.run(options, trace: trace) : ForkedRun.run(options)
            summary.add(report)
            if isVerbose { print("seed \(seed): \(describe(report))") }
            printFailure(report)
            if report.failure != nil, !keepsGoing {
                explain(report)
                return 1
            }
        }
        for line in summary.coverage.lines + summary.failureLines { print(line) }
        let speed = Double(summary.simulatedMilliseconds) / 1e3 / max(cpuSecondsOfRuns, 0.001)
        print(
            "\(summary.passed) clusters passed\(summary.failed > 0 ? ", \(summary.failed) failed" : ""):"
                + " \(tenths(speed)) simulated seconds per CPU second,"
                + " \(summary.coverage["client.reads"] + summary.coverage["client.writes"])"
                + " reads and writes")
        return summary.failed > 0 ? 1 : 0
    }

    private var cpuSecondsOfRuns: Double {
        var usage = rusage()
        getrusage(RUSAGE_CHILDREN.rawValue, &usage)
        return [usage.ru_utime, usage.ru_stime].reduce(0) {
            $0 + Double($1.tv_sec) + Double($1.tv_usec) / 1e6
        }
    }

    /// Unbuffered, so that a trap loses no line.
    private func trace(_ line: String) { write(2, line + "\n", line.utf8.count + 1) }

    private func describe(_ report: ClusterReport) -> String {
        let coverage = report.coverage
        return "\(report.failure == nil ? "ok" : "failed"), digest "
            + "\(String(report.digest, radix: 16)), \(report.events) events, "
            + "\(report.simulatedMilliseconds / 1_000) s, \(coverage["client.writes"]) writes, "
            + "\(coverage["client.reads"]) reads, \(coverage["client.errors"]) errors, "
            + "\(coverage.total(of: "fault")) faults, "
            + "\(coverage.total(of: "operation")) operations done"
    }

    private func printFailure(_ report: ClusterReport) {
        guard let failure = report.failure else { return }
        print("seed \(report.options.seed) broke \(failure)")
        print("repeat with: \(report.options.command) --whole")
    }

    private func explain(_ report: ClusterReport) {
        guard shrinks else { return print(report.recentNotes.joined(separator: "\n")) }
        print("minimizing the failing run")
        let smallest = report.shrunk(run: { ForkedRun.run($0) }, progress: printFailure)
        print(smallest.recentNotes.joined(separator: "\n"))
        printFailure(smallest)
    }
}
