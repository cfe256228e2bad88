import Foundation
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

    func install(_ name: String, _ script: String) throws {
        try write(name, "#!/bin/bash\n\(script)\n")
        chmod("\(root)/\(name)", 0o755)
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
