import AdminAPI
import OperatorClient

/// The standard output of one command. With `-o json` it prints documents as the controller sent
/// them. Each method returns `.ok`, so that a command can end by returning its result.
struct Output {
    let isJSON: Bool
    let palette: Palette
    var write: (String) -> Void = { Terminal.data($0) }

    /// Prints `document` with `-o json`, and otherwise the lines that `text` returns.
    @discardableResult
    func print(_ document: JSONValue, _ text: (Palette) -> [String]) -> ExitCode {
        for line in isJSON ? [document.encoded(pretty: true)] : text(palette) { write(line) }
        return .ok
    }

    @discardableResult
    func print(_ document: JSONValue, line: String) -> ExitCode { print(document) { _ in [line] } }

    @discardableResult
    func print<Body>(_ reply: APIReply<Body>, _ render: (Body, Palette) -> [String]) -> ExitCode {
        print(reply.json) { render(reply.body, $0) }
    }

    /// Prints a document that kvctl built locally rather than received from a controller: as JSON with `-o json`, and
    /// otherwise as the lines that `render` returns.
    @discardableResult
    func print<Document: Encodable>(
        local document: Document, _ render: (Document, Palette) -> [String]
    ) -> ExitCode {
        print(JSONValue(encoding: document)) { render(document, $0) }
    }

    /// Sends `request` and prints the response. JSON is printed even if this release cannot decode it.
    func show<Request: APIRequest>(
        _ request: Request, from cluster: Cluster,
        _ render: (Request.Response, Palette) -> [String]
    ) throws(Failure) -> ExitCode {
        guard isJSON else { return print(try cluster.call(request), render) }
        return print(try cluster.document(request)) { _ in [] }
    }

    /// Reports the success of a command that has no result: prints `message` to standard error and, with `-o json`,
    /// `document` or `{}` to standard output.
    func acknowledge(_ message: String, _ document: JSONValue? = nil) -> ExitCode {
        Terminal.say(message)
        if isJSON { write(document?.encoded(pretty: true) ?? "{}") }
        return .ok
    }
}

extension Invocation {
    var output: Output { Output(isJSON: wantsJSON, palette: Palette(self)) }

    /// Sends a request that has no result to print, and reports its success with `message`.
    func change(_ request: some APIRequest, _ message: String) throws(Failure) -> ExitCode {
        try Cluster(self).call(request)
        return output.acknowledge(message)
    }
}

extension JSONValue {
    static func count(_ count: some BinaryInteger) -> JSONValue { .integer(Int64(count)) }
    static func text(_ text: String?) -> JSONValue { text.map(JSONValue.string) ?? .null }
    static func texts(_ texts: [String]) -> JSONValue { .array(texts.map(JSONValue.string)) }
}
