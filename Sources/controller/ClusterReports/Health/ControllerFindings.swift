// Findings about the controllers and their settings.

import AdminAPI
import HealthCore
import KVBase

extension HealthInputs {
    /// Reports controllers that are missing or unhealthy.
    func controllerFindings() -> [Finding] {
        // A controller alone needs no address, nor do those of a cluster on one machine.
        let needsHosts = controllers.count > 1 && hasExternalHost
        return controllers.compactMap { view in
            let name = view.name
            let (text, advice): (String, String)
            switch view.state {
            case "member" where view.reachable:
                guard needsHosts, (try? SocketAddress.parse(view.rpc))?.isEveryInterface == true
                else { return nil }
                (text, advice) = (
                    "controller \(name) announces \(view.rpc), which other machines cannot reach",
                    "set announce.rpc = HOST:PORT in its settings, and restart it"
                )
            case "member":
                (text, advice) = (
                    "controller \(name) does not answer",
                    "start it; if it is permanently lost: " + Shell.kvctl("controller remove", name)
                )
            case "empty":
                (text, advice) = (
                    "controller \(name) has lost its data",
                    "check its data setting and mounts; if the data is gone: "
                        + "\(Shell.kvctl("controller remove", name)), then: "
                        + Shell.kvctl("controller add", name, view.rpc)
                )
            case "joining" where !view.reachable:
                (text, advice) = (
                    "controller \(name) is joining and does not answer",
                    "start it at \(view.rpc) with an empty data directory, and with a join "
                        + "token if the cluster requires authentication; or: "
                        + Shell.kvctl("controller remove", name)
                )
            default:
                (text, advice) = (
                    "controller \(name) is \(view.state)",
                    "wait for it, or remove it: " + Shell.kvctl("controller remove", name)
                )
            }
            return Finding(
                .controllerMissing, .warning, about: [.controller(name)],
                text: text,
                advice: advice)
        }
    }

    func stalenessFinding(controller: String) -> Finding? {
        staleSettings.map {
            Finding(
                .staleBackendSettings, .notice, related: [.controller(controller)],
                text: "settings of controller \(controller): \($0)",
                advice:
                    "update the settings on every controller; kvctl metadata show lists the changes"
            )
        }
    }
}

/// A controller of this cluster that belongs to another metadata group.
public struct StrayController {
    private let name: String
    private let address: String
    private let isNewer: Bool

    /// Describes a controller of another metadata group. `isNewer` says whether that group was created after the group
    /// of the controller that observed it.
    public init(name: String, address: String, isNewer: Bool) {
        (self.name, self.address, self.isNewer) = (name, address, isNewer)
    }

    public func finding(seenBy observer: String) -> Finding {
        let location = "controller \(name) at \(address)"
        return Finding(
            .strayController, .warning, about: [.controller(name)],
            text: location
                + (isNewer
                    ? " belongs to a newer metadata group of this cluster"
                    : " has metadata from a different metadata group, and may become a second active controller"),
            advice: isNewer
                ? "if the metadata was restored: stop \(observer) and move its data directory away"
                : "it was removed, or the metadata was restored without it: stop it and move its data "
                    + "directory away")
    }
}
