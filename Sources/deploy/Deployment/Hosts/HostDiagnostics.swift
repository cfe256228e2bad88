// Reads the journals and the system's state from hosts, for a support bundle. It changes nothing, and takes no lock.

import DeployCore
import KVBase
import Threads

public struct HostDiagnostics: Sendable {
    public struct Item: Sendable {
        /// The path in the bundle, such as `hosts/db1/kvrouter.service.log`.
        public var name: String
        public var content: Result<String, DeployError>
    }

    /// The name of the bundle's file that describes a host's system. Unlike the journals, it cannot contain database
    /// keys, so it needs no redaction.
    public static let factsFile = "system.txt"

    private static let journalLinesMax = 10_000
    private static let scriptTime = Nanoseconds.seconds(20)

    /// The size limit of one file. In a large cluster the limit is lower, so that all files together stay within
    /// `totalBytesMax`.
    var fileBytesMax = 1 << 20
    var totalBytesMax = 128 << 20
    /// How long after the start of `collect` a script may still be started on a host.
    var timeMax = Nanoseconds.seconds(180)
    var credentials = HostPaths.credentials

    public init() {}

    /// Returns the files of all hosts. An unreachable host has a single item, with the reason.
    public func collect(_ topology: Topology, _ fleet: Fleet) -> [Item] {
        let scripts = Dictionary(
            topology.hosts.map { ($0.name, Self.scripts(for: topology.desired($0))) }
        ) {
            $1
        }
        let count = scripts.values.reduce(0) { $0 + $1.count }
        let bytesMax = min(fileBytesMax, totalBytesMax / max(count, 1))
        let deadline = Instant.monotonic + timeMax
        let results = fleet.map(topology.hosts.map(\.name)) { session in
            fleet.progress.activity(session.name, "reading the journals") {
                (scripts[session.name] ?? []).map { file, script in
                    Item(
                        name: "hosts/\(session.name)/\(file)",
                        content: Result { () throws(DeployError) in
                            try read(script, on: session, bytesMax: bytesMax, by: deadline)
                        })
                }
            }
        }
        return results.sorted { $0.key < $1.key }.flatMap { host, result -> [Item] in
            switch result {
            case .success(let items): items
            case .failure(let error): [Item(name: "hosts/\(host)", content: .failure(error))]
            }
        }
    }

    private static func scripts(for host: DesiredHost) -> [(file: String, script: Script)] {
        [
            (Self.factsFile, Self.facts(units: host.units)),
            ("kernel.log", Self.journal(["--priority=warning", "_TRANSPORT=kernel"])),
        ]
            + host.units.filter { $0.hasSuffix(".service") }.map {
                ("\($0).log", Self.journal(["--unit=" + $0]))
            }
    }

    /// Runs the script and returns the last `bytesMax` bytes of its output. Throws if `deadline` has passed. Secrets
    /// are masked on the host, so that they never leave it.
    private func read(
        _ script: Script, on session: HostSession, bytesMax: Int, by deadline: Instant
    )
        throws(DeployError) -> String
    {
        guard Instant.monotonic < deadline else {
            throw DeployError(.timeout, "the time limit of \(timeMax.wholeSeconds) s has passed")
        }
        let result = try session.run(
            "\(masking)\n{\n\(script)\n} | mask | tail -c \(bytesMax)", timeout: Self.scriptTime)
        guard result.status == 0 else { throw DeployError(.failed, result.cause) }
        return String(decoding: result.output, as: UTF8.self)
    }

    /// Defines the shell filter `mask`, which hides secrets in its input: each line of the cluster's credential files
    /// and each value of a `NAME = VALUE` line, if at least 8 characters long, and the parts of URLs that can hold a
    /// password or a token. The daemons log no secrets, but systemd and other programs may quote one in an error.
    private var masking: Script {
        #"""
        sources=()
        for file in \#(credentials)/{kv,rangekeeper}*; do [ ! -f "$file" ] || sources+=("$file"); done
        mask() {
            awk '
                function add(text) { gsub(/^[ \t]+|[ \t\r]+$/, "", text); if (length(text) >= 8) secrets[text] = 1 }
                FILENAME != "/dev/stdin" { add($0); sub(/^[^=]*=/, ""); add($0); next }
                {
                    for (secret in secrets) {
                        done = ""
                        while ((at = index($0, secret)) > 0) {
                            done = done substr($0, 1, at - 1) "(secret)"
                            $0 = substr($0, at + length(secret))
                        }
                        $0 = done $0
                    }
                    print
                }' "${sources[@]}" /dev/stdin |
                sed -E 's#://[^/ "]*@#://(secret)@#g; s#(https?://[^/? "]+)[/?][^ "]+#\1/(omitted)#g'
        }
        """#
    }

    private static func journal(_ selection: [String]) -> Script {
        "journalctl --quiet --no-pager --utc --output=short-iso-precise --lines=\(journalLinesMax) \(selection)"
    }

    /// Returns the script that describes the system. It prints no settings, environments or command lines, and no mount
    /// options, which can contain passwords. Network file systems are not queried, because they may hang.
    private static func facts(units: [String]) -> Script {
        #"""
        show() { echo "\$ $*"; timeout -k 1 3 "$@" 2>&1 || echo "(exit status $?)"; echo; }
        show date --utc --iso-8601=seconds
        show cat /etc/os-release
        show uname -a
        show systemd-detect-virt
        show timedatectl show --property=NTPSynchronized
        show nproc
        show grep -H '' /proc/{uptime,loadavg,pressure/{cpu,io,memory}}
        show cat /proc/meminfo
        show df --local --human-readable --print-type
        show df --local --inodes
        show findmnt --real --list --output TARGET,FSTYPE,VFS-OPTIONS
        show lsblk --output NAME,TYPE,SIZE,ROTA,MODEL,MOUNTPOINT
        show cat /proc/net/dev
        show dpkg-query --show 'kv*' 'rangekeeper*' 'librocksdb*' 'libssl*' systemd 'prometheus*' haproxy
        show systemctl show --property=Id,ActiveState,SubState,UnitFileState,Result,NRestarts,ExecMainStatus \
            --property=ActiveEnterTimestamp,MemoryCurrent,MemoryMax,TasksCurrent -- \#(units + ["rangekeeper.slice"])
        """#
    }
}
