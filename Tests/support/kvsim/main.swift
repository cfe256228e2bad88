// kvsim: runs the cores through seeded simulations until one breaks an invariant, and measures what one
// machine cannot run.

import Glibc
import SimulationKit

let usage = """
    usage: kvsim [--seeds N] [--seed S] [--replicas 3|5] [--seconds T] [--canary NAME] [--verbose]
           kvsim moves [--seeds N] [--seed S]
           kvsim cluster [--seeds N] [--seed S] [--seconds T] [--only KINDS] [--disturbances N]
                         [--canary NAME] [--revive | --backups] [--handovers] [--pubsub]
                         [--faulty] [--verbose] [--whole] [--budget T]
                         [--keep-going]
           kvsim quorum [--seeds N] [--seed S] [--seconds T] [--canary NAME]
           kvsim scoreboard [--only NAMES] [--nodes SIZES] [--seeds N] [--seed S] [--trace]
           kvsim unattended [--nodes N] [--days N] [--seeds N] [--seed S] [--trace]
           kvsim compare [--records N] [--differing N]
           kvsim map [--shards N] [--key-bytes N] [--tables N] [--lookups N]
           kvsim controller [--groups N] [--nodes N] [--spares N] [--shards N] [--failures N]
           kvsim metadata [--into DIR --peers NAME=HOST:PORT,...] [--backup DIR] [--holdings DIR]
                          [--groups N] [--nodes N] [--spares N] [--shards N] [--node-port N]
           kvsim fleet --controller IP:PORT --admin IP:PORT
                       [--groups N] [--nodes N] [--spares N] [--shards N] [--node-port N]

    Simulates a replication group under faults, one run per seed, and checks every invariant after
    every event. Stops at the first run that fails and prints the command that repeats it.

      --seeds N      how many seeds to run, from --seed on (default 100)
      --seed S       the first seed (default 1); alone, runs only this one
      --replicas N   voters at the start, 3 or 5 (default: derived from the seed)
      --seconds T    simulated seconds with faults per seed (default 20)
      --canary NAME  break the driver on purpose: lyingDisk, forgottenPromise, wildClocks or youngStates
      --verbose      one line per seed
      --help         this text

    kvsim moves simulates splits, merges and moves of shards between a few groups (default: 1000 seeds).

    kvsim cluster runs the production nodes, routers and controllers in virtual time, with Redis clients,
    operators and faults. A failing run is shrunk as long as it violates the same rule.

      --seeds N         how many seeds to run, from --seed on (default 20)
      --seed S          the first seed (default 1); alone, runs only this one
      --seconds T       simulated seconds with disturbances per seed (default 20)
      --only KINDS      these disturbances, with commas between them, or none (default: random)
      --disturbances N  only the first N of them
      --canary NAME     break the driver on purpose: hastyAnswers or lyingDisk
      --revive          every run ends with quorum loss and an unsafe quorum recovery (default: random)
      --backups         every run has a data backup, and ends with restores from it
      --handovers       the groups share their disks, so that moves need not copy, and faults aim at those moves
      --faulty          one machine is also reverted, paused or cloned, or has wrong clocks or records
      --pubsub          clients also publish and subscribe at every router
      --verbose         one line per seed; for a single seed, also its trace and logs on standard error
      --whole           do not shrink a failing run
      --budget T        start no further seed after T seconds of CPU time; without --seeds, run until then
      --keep-going      continue after failures, without shrinking, and group them at the end

    kvsim quorum does the same with the replicas, routers and controller of a quorum table (default: 100
    seeds from 1 on, 6 simulated seconds with faults). Its canaries: \(quorumCanaries).

    kvsim scoreboard runs workloads against the real controller with simulated nodes, and prints how well it
    balances them. A run fails if it misses a target.

      --only NAMES   these workloads, separated by commas (default: all)
      --nodes SIZES  these cluster sizes, separated by commas (default 3,6,100)
      --seeds N      how many seeds to run, from --seed on (default 1, and 5 of the workload mix)
      --seed S       the first seed (default 1); alone, runs only this one
      --trace        print the controller's decisions and the true load of the nodes

    kvsim unattended runs the real controller through weeks of growth and failures without an operator, and
    prints client errors, time under-replicated, bytes moved and pages. A run fails if it misses a target.

      --nodes N  the cluster size (default: 6, then 100)
      --days N   simulated days (default 30)
      --seeds N  how many seeds to run, from --seed on (default 1)
      --seed S   the first seed (default 1)
      --trace    print the incidents and the controller's decisions

    kvsim compare has three replicas of a virtual range find and repair the few records that they hold differently,
    and counts the bytes that they send for it (default: 100 of 10000000).

    kvsim map measures the cluster map as a router holds it: memory per shard, time per look-up,
    time per split, move and merge (default: 1000000 shards of one table, keys of 16 bytes).

    kvsim controller drives the real controller with simulated nodes and a store in memory, and
    measures its steps: heartbeats, ticks, tables, a take-over, nodes that die at once (default: 1000
    groups on 600 nodes with 150 spares, 200000 shards, 100 nodes die).

    kvsim metadata writes the metadata of a cluster of simulated nodes (default: 1000000 shards, else as
    kvsim controller), for measurements with real processes: as the data directory of the first of
    the controllers that --peers names, as a backup, and as the answers of its nodes, one file named by
    the port of each (127.0.0.1, from --node-port on).

    kvsim fleet connects those nodes to a controller that runs on that metadata, until it is terminated.
    Give it the same numbers. All nodes register --admin as their admin address; kvsim does not serve it.

    Exit status: 0 all runs passed, 1 a run failed, 2 wrong usage.
    """

struct Arguments {
    var seeds: UInt64?
    var seed: UInt64?
    var replicas: Int?
    var seconds: UInt64 = 20
    var canary: Canary?
    var isVerbose = false
}

func refuse(_ problem: String) -> Never {
    let text = "kvsim: \(problem)\n\(usage)\n"
    _ = text.utf8.withContiguousStorageIfAvailable { write(2, $0.baseAddress, $0.count) }
    exit(2)
}

func parse(_ words: [String]) -> Arguments {
    var arguments = Arguments()
    var rest = words[...]
    while let flag = rest.popFirst() {
        func value() -> String {
            guard let word = rest.popFirst() else { refuse("\(flag) needs a value") }
            return word
        }
        func number(in range: ClosedRange<UInt64>) -> UInt64 {
            let word = value()
            guard let number = UInt64(word), range.contains(number) else {
                refuse("\(flag) takes a number from \(range.lowerBound) to \(range.upperBound)")
            }
            return number
        }
        switch flag {
        case "--seeds": arguments.seeds = number(in: 1...1_000_000_000)
        case "--seed": arguments.seed = number(in: 0...UInt64.max / 2)
        case "--replicas":
            arguments.replicas = Int(number(in: 3...5))
            if arguments.replicas == 4 { refuse("--replicas takes 3 or 5") }
        case "--seconds": arguments.seconds = number(in: 1...100_000)
        case "--canary":
            let word = value()
            guard let canary = Canary(rawValue: word) else { refuse("no canary named \(word)") }
            arguments.canary = canary
        case "--verbose": arguments.isVerbose = true
        case "--help":
            print(usage)
            exit(0)
        default: refuse("unknown option \(flag)")
        }
    }
    return arguments
}

func cpuSeconds() -> Double {
    var time = timespec()
    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &time)
    return Double(time.tv_sec) + Double(time.tv_nsec) / 1e9
}

func describe(_ report: SimulationReport) -> String {
    "\(report.failure ?? "ok"), digest \(String(report.digest, radix: 16)),"
        + " \(report.events) events, \(report.committed) committed,"
        + " \(report.acknowledgedWrites) acknowledged, \(report.reads) reads,"
        + " \(report.leaderships) leaderships,"
        + " \(report.crashes) crashes, \(report.snapshots) snapshots,"
        + " \(report.membershipChanges) membership changes, \(report.transfers) transfers"
}

func runAll(_ arguments: Arguments) -> Int32 {
    let first = arguments.seed ?? 1
    let count = arguments.seeds ?? (arguments.seed == nil ? 100 : 1)
    let isTerminal = isatty(1) == 1
    let start = cpuSeconds()
    var simulated = 0.0
    var writes = 0
    for done in 0..<count {
        let seed = first + done
        let options = SimulationOptions(
            seed: seed, replicas: arguments.replicas, seconds: arguments.seconds,
            canary: arguments.canary)
        if arguments.isVerbose {
            // Before the run, so that even a trap leaves the seed on the screen.
            print("seed \(seed)", terminator: ": ")
            fflush(nil)
        }
        let report = Simulation.run(options)
        simulated += Double(report.simulatedNanoseconds) / 1e9
        writes += report.acknowledgedWrites
        if arguments.isVerbose { print(describe(report)) }
        if let failure = report.failure {
            print("\(isTerminal ? "\r" : "")seed \(seed) failed \(failure)")
            print("repeat with: \(report.repeatCommand)")
            return 1
        }
        if isTerminal, !arguments.isVerbose, done % 10 == 9 {
            print("\r\(done + 1) of \(count) seeds", terminator: "")
            fflush(nil)
        }
    }
    let elapsed = max(cpuSeconds() - start, 0.001)
    print(
        "\(isTerminal ? "\r" : "")\(count) seeds passed: \(tenths(Double(count) / elapsed))"
            + " seeds/s, \(tenths(simulated / elapsed)) simulated seconds per CPU second, \(writes)"
            + " acknowledged writes")
    return 0
}

let words = CommandLine.arguments.dropFirst()
switch words.first {
case "moves": exit(MoveRuns(words.dropFirst()).run())
case "cluster": exit(ClusterRuns(words.dropFirst()).run())
case "controller": ControllerMeasurement(words.dropFirst()).run()
case "scoreboard": exit(ScoreboardRuns(words.dropFirst()).run())
case "unattended": exit(UnattendedRuns(words.dropFirst()).run())
case "metadata": MetadataMaker(words.dropFirst()).run()
case "fleet": ServedFleet(words.dropFirst()).run()
case "map": MapMeasurement(words.dropFirst()).run()
case "compare": ComparisonMeasurement(words.dropFirst()).run()
case "quorum": exit(QuorumRuns(words.dropFirst()).run())
default: exit(runAll(parse(Array(words))))
}
