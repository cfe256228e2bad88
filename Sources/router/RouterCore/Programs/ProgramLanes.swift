import KVBase
import ShardCore

/// Assigns a connection's commands to lanes (`ProgramLane`): queues that each keep their commands in order, and run
/// concurrently with each other. The commands on a key always share a lane, so they keep their order through any split,
/// merge or move.
struct ProgramLanes {
    /// How the keys of a database are divided between lanes. It changes only while all lanes are empty.
    enum Layout: Equatable {
        /// The database has one shard, and needs only the main lane.
        case single
        /// A sharded database has a lane for each virtual range. A key's virtual range never changes and is never
        /// divided between shards.
        case virtualRanges(Partitioning)
        /// A split `_keys` has a lane for each shard that it has in this revision of the cluster map.
        case shards(Revision)
    }

    /// Which lane a command needs.
    struct Request {
        let layout: Layout
        /// The virtual range or shard ID of the command's key; nil if it has no key, or the layout is `single`.
        var key: UInt32?
        /// Whether no other lane may be in use beside the command, because it can block or may use their keys.
        var isExclusive = false
    }

    /// The lane that always exists. It takes the first command while all lanes are empty, and every command that has no
    /// key or is exclusive.
    let main: ProgramLane
    /// The lanes other than `main`, in order of creation. `removeEmpty` removes lanes that have no more commands.
    private(set) var others: [ProgramLane] = []
    /// Whether the connection's commands before the first queued one are answered, so that all lanes may send.
    private(set) var areConcurrent = false

    private var layout = Layout.single
    private var mainKey: UInt32?
    /// Whether the main lane has had an exclusive command since it was last empty.
    private var isMainExclusive = false
    private var othersByKey: [UInt32: ProgramLane] = [:]

    init(main: ProgramLane) { self.main = main }

    var isEmpty: Bool { main.isEmpty && others.isEmpty }

    /// Returns the lane that has the commands with this `Request.key`, or the main lane if no other lane has them.
    func lane(of key: UInt32) -> ProgramLane { othersByKey[key] ?? main }

    /// Returns true if a command may be queued now, and false if it must wait until the queued commands are answered. A
    /// command that has no key or is exclusive overtakes no command, and none overtakes it.
    func admits(_ request: Request) -> Bool {
        guard !isEmpty else { return true }
        guard request.layout == layout else { return false }
        guard layout != .single else { return true }
        guard request.key != nil, !request.isExclusive else {
            return others.isEmpty && mainKey == request.key
        }
        return main.isEmpty || mainKey == request.key || mainKey != nil && !isMainExclusive
    }

    /// Whether a command that `admits` has accepted could take effect before an earlier one in another lane.
    func mayOvertake(_ request: Request) -> Bool {
        layout != .single && !isEmpty && !(others.isEmpty && mainKey == request.key)
    }

    /// Returns the lane for a command that `admits` has accepted.
    mutating func assign(_ request: Request) -> ProgramLane {
        if isEmpty { (layout, areConcurrent, main.mayOvertake) = (request.layout, false, false) }
        guard layout != .single else { return main }
        if let key = request.key, let lane = othersByKey[key] { return lane }
        if main.isEmpty { (mainKey, isMainExclusive) = (request.key, false) }
        guard let key = request.key, key != mainKey else {
            isMainExclusive = isMainExclusive || request.isExclusive
            return main
        }
        let lane = ProgramLane(beside: main)
        others.append(lane)
        othersByKey[key] = lane
        return lane
    }

    /// Sets `areConcurrent` once the first queued command is the oldest of its connection. Every later command is then
    /// in a lane, or on a table.
    mutating func startIfOldest() {
        guard layout != .single, !areConcurrent, !main.waitsForEarlier else { return }
        (areConcurrent, main.mayOvertake) = (true, true)
    }

    mutating func removeEmpty() {
        guard others.contains(where: \.isEmpty) else { return }
        others.removeAll(where: \.isEmpty)
        othersByKey = othersByKey.filter { !$0.value.isEmpty }
    }

    mutating func removeOthers() { (others, othersByKey) = ([], [:]) }
}
