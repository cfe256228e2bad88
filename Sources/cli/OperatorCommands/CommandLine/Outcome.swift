// The exit codes that scripts rely on, and the error that ends a command.

import Glibc
import KVBase
import OperatorClient

/// Exit codes of kvctl; see docs/reference/kvctl.md. Never renumber.
enum ExitCode: Int32 {
    case ok = 0
    case failure = 1
    case usage = 2
    case unreachable = 3
    case unauthenticated = 4
    case unhealthy = 5
    case timeout = 6
    case refused = 7
    /// The data was written by a newer release and cannot be read. The code is `EX_CONFIG`, which the daemons also use.
    case newer = 78
    /// Ctrl-C: 128 + SIGINT.
    case interrupted = 130
}

/// The error that ends a command, with its exit code and a message for the operator.
struct Failure: Error {
    var code: ExitCode
    var message: String

    init(_ code: ExitCode, _ message: String) {
        self.code = code
        self.message = message
    }

    /// Whether the cluster was unreachable, unavailable or too slow, so that a retry may succeed.
    /// For an admin request it means that no active controller responded.
    var isTransient: Bool { [.unreachable, .unhealthy, .timeout].contains(code) }

    /// Returns a failure for the system call that has just failed. Its message is `what`, followed by the text of
    /// `errno`.
    static func system(_ what: String, _ code: ExitCode = .failure) -> Failure {
        Failure(code, "\(what): \(String(cString: strerror(errno)))")
    }

    init(_ error: ClientError) {
        message = error.message
        switch error.kind {
        case .unreachable: code = .unreachable
        case .timeout: code = .timeout
        case .malformed: code = .failure
        case .notFound: code = .refused
        case .newer: code = .newer
        case .answered(let response): code = Self.exitCode(of: response)
        }
    }

    private static func exitCode(of code: ErrorCode) -> ExitCode {
        switch code {
        case .invalidRequest: .usage
        case .unauthenticated: .unauthenticated
        case .notLeader, .staleEpoch, .unavailable, .overloaded, .storageFailed: .unhealthy
        case .deadlineExceeded: .timeout
        case .tableNotFound, .tableExists, .conditionFailed, .fenced, .refused, .tooLarge,
            .wrongKind, .isTable, .hasPages:
            .refused
        case .unknownOutcome, .malformed: .failure
        }
    }
}

/// Evaluates a call of the client library, and converts its error to a `Failure`.
func failing<Result>(_ body: @autoclosure () throws(ClientError) -> Result) throws(Failure)
    -> Result
{
    do throws(ClientError) {
        return try body()
    } catch {
        throw Failure(error)
    }
}
