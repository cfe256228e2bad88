// What is wrong with the settings, for a person at a terminal.

/// The exit codes of a program that could not start.
public enum StartupExitCode: Int32, Sendable {
    /// The command line was not understood.
    case usage = 2
    /// `EX_CONFIG`: a value is wrong or missing, or a later version wrote the data. systemd does
    /// not restart the daemon.
    case configuration = 78
    /// `EX_DATAERR`: a disk failed, or its content is damaged or belongs elsewhere. An operator
    /// must act, so systemd does not restart the daemon.
    case storage = 65
}

/// One or more problems; each message says where the value came from and what is wrong with it.
public struct ConfigurationError: Error, Hashable, Sendable, CustomStringConvertible {
    public var messages: [String]
    public var exitCode: StartupExitCode

    public init(_ messages: [String], exitCode: StartupExitCode) {
        self.messages = messages
        self.exitCode = exitCode
    }

    public var description: String { messages.joined(separator: "\n") }
}
