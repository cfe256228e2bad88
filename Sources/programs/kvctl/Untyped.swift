// Adapters for commands that do not use the request types of AdminAPI yet.

import OperatorClient

extension Command {
    /// Asks for `verb` and prints the answer as JSON or as the lines that `render` makes of it.
    static func show(
        _ verb: String, _ arguments: JSONValue, _ invocation: Invocation,
        _ render: (JSONValue, Palette) -> [String]
    ) throws(Failure) -> ExitCode {
        let result = try Cluster(invocation).call(verb, arguments)
        if invocation.wantsJSON {
            Terminal.data(result.encoded(pretty: true))
        } else {
            for line in render(result, Palette(invocation)) { Terminal.data(line) }
        }
        return .ok
    }
}
