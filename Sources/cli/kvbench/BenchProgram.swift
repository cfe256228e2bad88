// From the command line to a run and its report.

import BuildInfo
import EventLoop
import Glibc
import KVBase

enum BenchProgram {
    /// Runs kvbench, and returns its exit code: 0 without errors, 1 after errors or an interrupted
    /// run, and 2 for wrong usage.
    static func run(_ arguments: [String]) -> Int32 {
        if arguments.contains("--help") || arguments.contains("-h") {
            print(BenchOptions.help)
            return 0
        }
        if arguments.contains("--version") {
            print("kvbench \(BuildInfo.text)")
            return 0
        }
        if arguments == ["observe"] {
            do throws(DatabaseError) {
                print(try ObservationCost.run(), terminator: "")
                return 0
            } catch {
                say("kvbench: \(error.message)")
                return 1
            }
        }
        var options: BenchOptions
        do throws(UsageError) {
            options = try BenchOptions(arguments)
            options.security.password = getenv("REDISCLI_AUTH").map {
                Bytes(String(cString: $0).utf8)
            }
        } catch {
            say("kvbench: \(error.message)\nsee: kvbench --help")
            return 2
        }
        for warning in options.warnings { say("kvbench: warning: \(warning)") }
        // Open the plot file first, so that a bad path fails before the run. Truncate it only when the plot is ready.
        let plot = options.plot.map { ($0, fopen($0, "a")) }
        if let (path, file) = plot, file == nil {
            say("kvbench: cannot write \(path): \(String(cString: strerror(errno)))")
            return 2
        }
        do throws(DatabaseError) {
            let loop = try EventLoop()
            let run = try BenchRun(options, loop: loop)
            run.start()
            loop.run()
            if run.counters.answered > 0 || run.cutOff == nil || options.isJSON {
                let report = BenchReport(options, run.counters, seconds: run.seconds)
                print(options.isJSON ? report.json : report.text)
                if let file = plot?.1, let picture = report.plot {
                    ftruncate(fileno(file), 0)
                    fputs(picture, file)
                    fclose(file)
                }
            }
            if let reason = run.cutOff { say("kvbench: \(reason)") }
            return run.cutOff == nil && run.counters.errors.isEmpty ? 0 : 1
        } catch {
            say("kvbench: \(error.message)")
            return 1
        }
    }

    /// Writes a line to standard error.
    static func say(_ line: String, end: String = "\n") {
        let bytes = Array((line + end).utf8)
        _ = bytes.withUnsafeBytes { write(2, $0.baseAddress!, $0.count) }
    }
}
