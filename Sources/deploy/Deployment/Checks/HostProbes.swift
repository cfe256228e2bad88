// Measures a host's clock, disks and connections. Nothing remains on the host afterwards.

import DeployCore
import KVBase
import Threads

struct HostProbes {
    private static let syncCount: UInt64 = 32
    private static let connectSeconds = 5
    private static let connectionsAtOnce = 32

    let session: HostSession

    /// Reads the host's clock three times, and returns the most precise reading.
    func clock() throws(DeployError) -> ClockReading {
        var best = try readClock()
        for reading in [try readClock(), try readClock()]
        where reading.uncertainty < best.uncertainty {
            best = reading
        }
        // A container's clock is not its own to synchronize.
        let status = try session.run(
            "systemd-detect-virt -qc || timeout 5 timedatectl show -p NTPSynchronized --value")
        best.isSynchronized = ["yes": true, "no": false][status.text]
        return best
    }

    private func readClock() throws(DeployError) -> ClockReading {
        let sent = Instant.monotonic
        let text = try session.require("read the clock", "date +%s%6N")
        guard let time = Int64(text), 0..<1 << 60 ~= time else {
            throw DeployError(.failed, host: session.name, "the clock reads '\(text.prefix(40))'")
        }
        return ClockReading(microseconds: time, sent: sent, received: .monotonic)
    }

    /// Measures synchronous writes to an unlinked file in `directory`, or in its nearest existing ancestor. The file is
    /// created and opened in one step, because the service user could replace it with a link in between.
    func sync(in directory: String) throws(DeployError) -> SyncProbe {
        let result = try session.run(
            """
            base=\(directory)
            until [ -d "$base" ]; do base=$(dirname "$base"); done
            file=$(mktemp -u -p "$base" .fsync-test.XXXXXXXXXXXX)
            set -C
            exec 3>"$file"
            rm "$file"
            began=$(date +%s%N)
            timeout 10 dd if=/dev/urandom of=/dev/fd/3 bs=4096 count=\(Self.syncCount) oflag=dsync status=none
            echo $(($(date +%s%N) - began))
            """)
        switch result.status {
        case 0: return .latency(Nanoseconds((UInt64(result.text) ?? 0) / Self.syncCount))
        case 124: return .timedOut
        default: return .failed(result.cause)
        }
    }

    /// Starts test listeners that answer with the host's name, until `stopListening` or the session's end. Without
    /// them, a closed port would look like a firewall's rejection. Returns the addresses that failed, with the reasons.
    func listen(on addresses: [SocketAddress]) throws(DeployError) -> [SocketAddress: String] {
        var failures: [SocketAddress: String] = [:]
        for address in addresses {
            // systemd takes a bare port for all interfaces, and no host names.
            let result = try session.run(
                """
                ip=\(address.host) port=\(address.port) log=$RK_SESSION/listener.\(address.port)
                if [[ $ip != *:* && $ip == *[^0-9.]* ]]; then
                    read -r ip _ < <(getent ahosts "$ip") || { echo 'unknown host name' >&2; exit 1; }
                fi
                case $ip in ::) at=$port ;; *:*) at=[$ip]:$port ;; *) at=$ip:$port ;; esac
                SYSTEMD_LOG_LEVEL=info SYSTEMD_LOG_TARGET=console timeout 900 systemd-socket-activate \\
                    --accept --inetd -l "$at" -- /bin/echo \(session.name) </dev/null >"$log" 2>&1 &
                until grep -qs ^Listening "$log"; do
                    kill -0 $! 2>/dev/null || { sed -n '$s/.*: //p' "$log" >&2; exit 1; }
                    sleep 0.02
                done
                echo $! >>"$RK_SESSION/background"
                """)
            if result.status != 0 { failures[address] = result.cause }
        }
        return failures
    }

    func stopListening() throws(DeployError) {
        try session.require("stop the port test", CommandLoop.stopBackground)
    }

    /// Connects from this host to each of the `endpoints`, and returns the endpoints that do not accept a connection or
    /// at which the wrong host answers.
    func blocked(among endpoints: [Endpoint]) throws(DeployError) -> [Endpoint] {
        var blocked: [Endpoint] = []
        for start in stride(from: 0, to: endpoints.count, by: Self.connectionsAtOnce) {
            let batch = endpoints.indices[start...].prefix(Self.connectionsAtOnce)
            let calls = batch.map { index -> Script in
                let target = endpoints[index]
                let greeting = target.temporaryListener == nil ? "" : target.host
                return
                    "probe \(target.address.host) \(target.address.port) \(greeting) && echo \(index) &"
            }
            let output = try session.require(
                "test connections",
                """
                attempt() {
                    timeout \(Self.connectSeconds) bash --norc -c 'exec <"/dev/tcp/$0/$1" &&
                        { [ -z "$2" ] || { read -r name && [ "$name" = "$2" ]; }; }' "$@"
                }
                probe() { attempt "$@" || attempt "$@"; }
                \(Script(lines: calls))
                wait
                """)
            let reached = output.split(separator: "\n").map { Int($0) }
            blocked += batch.filter { !reached.contains($0) }.map { endpoints[$0] }
        }
        return blocked
    }
}
