import Deployment
import KVBase
import ObjectStore

/// A hidden command that lists and reads objects in an S3 backup location, and writes and deletes probe objects.
/// `cluster check` and `cluster apply` run it on the hosts. Without arguments it just succeeds, so that callers can
/// test whether a host's kvctl supports it.
enum StoreAccessCommand {
    static let command = Command(
        path: [HostStores.command], summary: "list, get, put or delete an object",
        positionals: ["OPERATION", "LOCATION", "NAME"].map {
            Positional(name: $0, isRequired: false)
        },
        flags: [.option("credentials", "FILE", "S3 credentials file")], examples: [], run: run)

    private static func run(_ invocation: Invocation) throws(Failure) -> ExitCode {
        let words = invocation.positionals
        guard !words.isEmpty else { return .ok }
        try invocation.require(words.count == 3, "expected an operation, a location and a name")
        let store = try BackupSource.open(words[1], credentials: invocation.string("credentials"))
        let name = words[2]
        let isProbe = name.hasPrefix(HostStores.probePrefix) && !name.contains("/")
        switch words[0] {
        case "list":
            let names = try failing(library: store.list(prefix: name))
            Terminal.data(raw: Bytes(names.map { $0 + "\n" }.joined().utf8))
        case "get": Terminal.data(raw: try failing(library: store.get(name)))
        case "put" where isProbe: try failing(library: store.put(name, Bytes(name.utf8)))
        case "delete" where isProbe: try failing(library: store.delete(name))
        default: throw invocation.usage("cannot \(words[0]) \(name)")
        }
        return .ok
    }
}
