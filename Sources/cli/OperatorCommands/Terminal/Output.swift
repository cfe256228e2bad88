// Prints the result of a command as text or as JSON.

import AdminAPI
import OperatorClient

/// The standard output of one command. With `-o json` it prints documents as the controller sent them.
struct Output {
    let isJSON: Bool
    let palette: Palette
    var write: (String) -> Void = { Terminal.data($0) }

    /// `text` runs only if the output is not JSON.
    func print(_ document: JSONValue, _ text: (Palette) -> [String]) {
        for line in isJSON ? [document.encoded(pretty: true)] : text(palette) { write(line) }
    }

    func print(_ document: JSONValue, line: String) { print(document) { _ in [line] } }

    func print<Body>(_ reply: APIReply<Body>, _ render: (Body, Palette) -> [String]) {
        print(reply.json) { render(reply.body, $0) }
    }

    /// Prints a document that kvctl has produced itself.
    func print<Document: Encodable>(
        local document: Document, _ render: (Document, Palette) -> [String]
    ) {
        print(JSONValue(encoding: document)) { render(document, $0) }
    }

    /// Sends `request` and prints the response. JSON is printed even if this release cannot decode it.
    func show<Request: APIRequest>(
        _ request: Request, from cluster: Cluster,
        _ render: (Request.Response, Palette) -> [String]
    ) throws(Failure) -> ExitCode {
        if isJSON {
            write(try cluster.document(request).encoded(pretty: true))
        } else {
            print(try cluster.call(request), render)
        }
        return .ok
    }

    /// Reports a change without a result: `message` goes to standard error, and JSON output gets `document`.
    func acknowledge(_ message: String, _ document: JSONValue? = nil) -> ExitCode {
        Terminal.say(message)
        if isJSON { write(document?.encoded(pretty: true) ?? "{}") }
        return .ok
    }
}

extension Invocation {
    var output: Output { Output(isJSON: wantsJSON, palette: Palette(self)) }
}
