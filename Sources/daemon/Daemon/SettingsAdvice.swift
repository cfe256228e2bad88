// The warnings of `--check-config` about valid settings that do not fit this machine.

import Configuration
import EventLoop
import Glibc
import KVBase

extension Settings {
    /// Returns a warning for each of the `declared` settings whose value is unlikely to work.
    func advice(_ declared: [Setting]) -> [String] {
        var advice: [String] = []
        for setting in declared {
            let why: String?
            switch setting.name {
            case "data": why = try? absentDirectory(setting)
            case let name where name.hasPrefix("listen."): why = listeningProblem(name)
            default: why = nil
            }
            if let why { advice.append("\(origin(setting.name)): \(setting.name): \(why)") }
        }
        return advice
    }

    /// Returns the data directories from `setting`, which is one path for a controller and a list
    /// for a node.
    func dataDirectories(_ setting: Setting) throws(DatabaseError) -> [String] {
        if case .path = setting.kind { return [try directory("data").value] }
        return try directories("data").value
    }

    private func absentDirectory(_ setting: Setting) throws(DatabaseError) -> String? {
        try dataDirectories(setting).first { access($0, F_OK) != 0 }.map {
            "\($0) does not exist and will be created: if it belongs on a separate disk, mount that first"
        }
    }

    private func listeningProblem(_ name: String) -> String? {
        guard let address = try? address(name) else { return nil }
        do throws(DatabaseError) {
            close(try BoundSocket.open(address).descriptor)
        } catch {
            return error.message
        }
        guard name == "listen.rpc", address.isLoopback, let other = others.first(where: isElsewhere)
        else { return nil }
        return
            "\(address) is a loopback address, but \(other) is on another machine: use"
            + " `:\(address.port)` to listen on every interface"
    }

    /// The controller addresses in the settings `controllers` and `peers`.
    private var others: [SocketAddress] {
        let names = Set(lines.map(\.name))
        let texts =
            (names.contains("controllers") ? list("controllers") : [])
            + (names.contains("peers") ? list("peers") : []).map {
                String($0.drop { $0 != "=" }.dropFirst())
            }
        return texts.compactMap { try? SocketAddress.parse($0) }
    }

    private func isElsewhere(_ address: SocketAddress) -> Bool {
        guard !address.isLoopback, !address.isEveryInterface else { return false }
        // Only a machine's own address can be bound.
        guard let own = try? BoundSocket.open(SocketAddress(host: address.host, port: 0)) else {
            return true
        }
        close(own.descriptor)
        return false
    }
}
