import Foundation
import Glibc
import KVBase

@testable import Deployment

/// Hosts that are directories on this machine. Their `ssh` runs the command in a local shell, after the
/// host's `rc` script. Their `id` and `sudo` only pretend, so the tests need no privileges.
final class LocalHosts: Sendable {
    let root = NSTemporaryDirectory() + "hosts-" + UUID().uuidString
    let owner = "\(getuid()):\(getgid())"

    init() throws {
        signal(SIGPIPE, SIG_IGN)
        try FileManager.default.createDirectory(atPath: root, withIntermediateDirectories: true)
        try install(
            "ssh",
            """
            [ "$1" != -G ] || exec cat \(root)/"${@: -1}".config
            printf '%s\\n' "$*" >>\(root)/arguments
            PATH=\(root):$PATH flags=$*
            while [ "$1" != -- ]; do shift; done
            mkdir -p \(root)/"$2"
            echo $$ >\(root)/"$2"/pid
            [ ! -e \(root)/"$2".rc ] || . \(root)/"$2".rc
            exec cat > >(exec sh -c "$3")
            """)
        try install("id", "echo ${FAKE_UID-0}")
        try install(
            "sudo",
            """
            printf '%s\\n' "$*" >>\(root)/arguments
            if [ -n "${PASSWORD-}" ]; then
                [ "$1" = -S ] && IFS= read -r given || exit 1
                [ "$given" = "$PASSWORD" ] || { echo x >>\(root)/rejections; exit 1; }
            fi
            while [ "$1" != /bin/sh ]; do shift; done
            exec "$@"
            """)
    }

    deinit { try? FileManager.default.removeItem(atPath: root) }

    /// Writes a script, and returns once it can be executed.
    ///
    /// A process that a parallel test spawns meanwhile has a copy of the writing descriptor until it starts its
    /// program, and executing the script would fail with `ETXTBSY` for that long. The copies share the descriptor's
    /// lock, so a second lock waits for the last of them to close.
    func install(_ name: String, _ script: String) throws {
        let path = "\(root)/\(name)"
        let text = Bytes("#!/bin/bash\n\(script)\n".utf8)
        let writer = open(path, O_WRONLY | O_CREAT | O_TRUNC | O_CLOEXEC, 0o755)
        _ = flock(writer, LOCK_EX)
        let count = Glibc.write(writer, text, text.count)
        _ = close(writer)
        guard count == text.count else {
            throw DatabaseError(.storageFailed, "cannot write \(path)")
        }
        chmod(path, 0o755)
        let reader = open(path, O_RDONLY | O_CLOEXEC)
        while flock(reader, LOCK_SH) != 0, errno == EINTR {}
        _ = flock(reader, LOCK_UN)
        _ = close(reader)
    }

    func write(_ name: String, _ text: String) throws {
        try Data(text.utf8).write(to: URL(fileURLWithPath: "\(root)/\(name)"))
    }

    func read(_ name: String) -> String? {
        try? String(contentsOfFile: "\(root)/\(name)", encoding: .utf8)
    }

    /// All hosts share one lock file and one state directory.
    func fleet(_ names: [String] = ["a"], _ adjust: (inout SSHOptions) -> Void = { _ in }) -> Fleet
    {
        var options = SSHOptions()
        options.program = root + "/ssh"
        options.runtimeDirectory = root
        options.stateDirectory = root + "/deploy"
        adjust(&options)
        let targets = names.map { SSHTarget(name: $0, destination: $0) }
        return Fleet(connectingTo: targets, options: options, progress: .silent)
    }

    func withSession(_ body: (HostSession) throws -> Void) throws {
        let fleet = fleet()
        defer { fleet.close() }
        try body(fleet.session("a"))
    }
}
