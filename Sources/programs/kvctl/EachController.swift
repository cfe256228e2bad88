// Questions that every controller answers for itself, also while none of them acts.

import OperatorClient

extension ControllerClient {
    /// An answer for each address, or its `rpc` and `error`. If none of these acts, the others that they know of are
    /// asked too.
    func askEach(_ verb: String, seconds: Double) -> [JSONValue] {
        func ask(_ verb: String, at address: String) -> JSONValue {
            do throws(ClientError) {
                let deadline = Deadline(seconds: seconds)
                return try ControllerConnection(
                    address: address, identity: identity, deadline: deadline
                )
                .call(verb, deadline: deadline)
            } catch {
                return ["rpc": .string(address), "error": .string(error.message)]
            }
        }
        let answers = addresses.map { ask(verb, at: $0) }
        guard !answers.contains(where: { $0["acting"].bool == true }),
            let live = answers.firstIndex(where: { $0["error"].string == nil })
        else { return answers }
        let names = answers.map { $0["name"].string }
        let others = ask("controller.list", at: addresses[live])["controllers"].elements
            .filter { !names.contains($0["name"].string) }
            .compactMap { $0["rpc"].string }
        return answers + others.filter { !addresses.contains($0) }.map { ask(verb, at: $0) }
    }
}
