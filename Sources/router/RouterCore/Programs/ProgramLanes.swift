import KVBase
import ShardCore

/// Assigns a connection's commands to lanes (`ProgramLane`): queues that each keep their commands in order, and run
/// concurrently with each other.
///
/// A sharded database gets a lane for each virtual range in use. A key's virtual range never changes and is never
/// divided between shards, so its commands share a lane, and keep their order, through any split, merge or move. Other
/// databases need only the main lane.
struct ProgramLanes {
    /// The lane that always exists. It takes every command of an unsharded database. In a sharded database it takes the
    /// first command while all lanes are empty, and every command that has no key or can block.
    let main: ProgramLane

    /// The partitioning of the database when the lanes were last empty.
    private var partitioning = Partitioning.range
    /// The virtual range of the main lane's commands; nil if they have no key.
    private var mainRange: UInt16?
    /// The lanes other than `main`, in order of creation. `removeEmpty` removes lanes that have no more commands.
    private(set) var others: [ProgramLane] = []
    private var othersByRange: [UInt16: ProgramLane] = [:]

    init(main: ProgramLane) { self.main = main }

    var isEmpty: Bool { main.isEmpty && others.isEmpty }
    var isSharded: Bool { partitioning.usesSlots }

    /// Returns the lane that has the commands of the virtual range `range`, or the main lane if no other lane has them.
    func lane(of range: UInt16) -> ProgramLane { othersByRange[range] ?? main }

    /// Returns true if a command may be queued now, and false if it must wait until the queued commands are answered.
    /// `range` is its key's virtual range, or nil if it has no key. A command that has no key or can block is admitted
    /// only while no other lane is in use, so that it overtakes no command and none overtakes it.
    func admits(range: UInt16?, canBlock: Bool, in partitioning: Partitioning) -> Bool {
        guard !isEmpty else { return true }
        // The database was dropped and created again.
        guard partitioning == self.partitioning else { return false }
        guard isSharded else { return true }
        guard range != nil, !canBlock else {
            return others.isEmpty && mainRange == range
        }
        return main.isEmpty || mainRange != nil
    }

    /// Whether a command that `admits` has accepted could take effect before an earlier one in another lane.
    func mayOvertake(range: UInt16?) -> Bool {
        isSharded && !isEmpty && !(others.isEmpty && mainRange == range)
    }

    /// Returns the lane for a command that `admits` has accepted.
    mutating func assign(range: UInt16?, in partitioning: Partitioning) -> ProgramLane {
        if isEmpty { (self.partitioning, main.mayOvertake) = (partitioning, false) }
        guard isSharded else { return main }
        if let range, let lane = othersByRange[range] { return lane }
        if main.isEmpty { mainRange = range }
        guard let range, range != mainRange else { return main }
        let lane = ProgramLane(beside: main)
        others.append(lane)
        othersByRange[range] = lane
        return lane
    }

    mutating func removeEmpty() {
        guard others.contains(where: \.isEmpty) else { return }
        others.removeAll(where: \.isEmpty)
        othersByRange = othersByRange.filter { !$0.value.isEmpty }
    }

    mutating func removeOthers() { (others, othersByRange) = ([], [:]) }
}
