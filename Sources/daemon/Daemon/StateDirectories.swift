// The ownership checks of the directories that a daemon writes to.

import Configuration
import Glibc
import SecurityFiles

struct StateDirectories {
    private let directories: [DirectoryOwnership]
    /// The first data directory, or else the one that the service manager provides.
    let home: String?

    /// Finds the directories. It skips an invalid `data` setting, which the daemon's validation
    /// reports.
    init(_ settings: Settings, declared: [Setting]) {
        var paths: [String] = []
        if let data = declared.first(where: { $0.name == "data" }) {
            paths = (try? settings.dataDirectories(data)) ?? []
        }
        // A router has no data directory.
        let provided = getenv("STATE_DIRECTORY").flatMap {
            String(cString: $0).split(separator: ":").first.map { String($0) }
        }
        home = paths.first ?? provided
        if declared.contains(where: { $0.name == "security.dir" }) {
            if let security = settings.optionalString("security.dir") {
                paths.append(security)
            } else if paths.isEmpty, let provided {
                paths = [provided]
            }
        }
        directories = paths.map { DirectoryOwnership($0) }
    }

    func refuseOtherUsers() throws(ConfigurationError) {
        let refusals = directories.compactMap(\.refusal)
        guard refusals.isEmpty else { throw ConfigurationError(refusals, exitCode: .configuration) }
    }

    /// One warning for each directory with a file that belongs to another user and that the daemon cannot access. These
    /// do not prevent startup: a stray file is harmless, and a node runs without a disk that it cannot open.
    var problems: [String] { directories.compactMap(\.inaccessibleFile) }
}
