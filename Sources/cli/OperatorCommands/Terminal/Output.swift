// Prints responses as text or, with `-o json`, as the controller sent them.

import AdminAPI
import OperatorClient

extension Command {
    /// Sends `request` and prints the response.
    static func show<Request: APIRequest>(
        _ request: Request, _ invocation: Invocation,
        _ render: (Request.Response, Palette) -> [String]
    ) throws(Failure) -> ExitCode {
        let cluster = try Cluster(invocation)
        if invocation.wantsJSON {
            Terminal.data(try cluster.document(request).encoded(pretty: true))
        } else {
            print(try cluster.call(request), invocation, render)
        }
        return .ok
    }

    static func print<Body>(
        _ reply: APIReply<Body>, _ invocation: Invocation, _ render: (Body, Palette) -> [String]
    ) {
        print(reply.json, invocation) { _, palette in render(reply.body, palette) }
    }
}
