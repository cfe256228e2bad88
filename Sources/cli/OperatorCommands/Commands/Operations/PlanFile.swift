// Plans as files: what `--dry-run -o json` printed and `ops apply` takes.

import KVBase
import OperatorClient

enum PlanFile {
    /// As large as a request with it may be: a plan names the bounds of shards.
    private static let bytesMax = Limits.frameBytesMax

    /// Reads the plan in the file `path`, or from standard input for `-`.
    static func read(_ path: String) throws(Failure) -> JSONValue {
        let name = path == "-" ? "standard input" : path
        let bytes = try Terminal.read(
            path, bytesMax: bytesMax,
            tooLong: Failure(.usage, "\(name) is over \(bytesMax >> 20) MiB: too large for a plan"))
        guard let plan = JSONValue(parsing: bytes), case .object = plan,
            let version = plan["plan"].int
        else {
            let advice =
                path.hasSuffix(".yaml") || path.hasSuffix(".yml")
                ? "to apply a topology file: " + Shell.kvctl("cluster apply", path)
                : "create one with: kvctl COMMAND --dry-run -o json"
            throw Failure(.usage, "\(name) is not a plan; \(advice)")
        }
        guard version == PlanDocument.version else {
            throw Failure(
                .refused,
                "\(name) holds a plan of version \(version); this kvctl supports version "
                    + "\(PlanDocument.version): make a new plan")
        }
        return plan
    }
}
