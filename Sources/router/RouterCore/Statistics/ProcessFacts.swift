// What INFO and MEMORY report about the router's process.

import KVBase

public struct ProcessIdentity: Sendable {
    let version: String
    let processID: Int32
    /// A random ID for this start of the process, which INFO reports as `run_id`.
    let runID: String

    public init(version: String, processID: Int32, runID: String) {
        self.version = version
        self.processID = processID
        self.runID = runID
    }
}

public struct ProcessUsage: Sendable {
    public var residentBytes = 0
    public var peakBytes = 0
    public var systemTime = Nanoseconds.zero
    public var userTime = Nanoseconds.zero

    public init() {}
}
