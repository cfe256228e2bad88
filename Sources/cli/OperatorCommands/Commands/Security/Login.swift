// Exchanges a password for a certificate, for `user login` and `cluster apply`.

import Cryptography
import KVBase
import OperatorClient
import SecurityCore
import SecurityFiles

/// Logs a user in, and saves the cluster and the certificate as a context.
enum Login {
    /// Obtains a certificate for the user `name` from the controllers at `addresses`, and saves it in the context
    /// `label`, which becomes the current one. Returns the certificate's directory and its expiry in Unix milliseconds.
    ///
    /// `credentials` is called with that directory. It supplies the means to verify the controller, and the password.
    static func run(
        _ name: String, at addresses: [String], context label: String, _ invocation: Invocation,
        credentials: (String) throws(Failure) -> (ControllerTrust, password: Bytes)
    ) throws(Failure) -> (directory: String, until: Int) {
        var contexts = try Contexts.read()
        guard !label.contains("/"), !label.hasPrefix(".") else {
            throw invocation.usage(
                "'\(label)' is not a valid context name: it must not contain / or start with a dot")
        }
        let directory =
            Contexts.directory + "/" + label.map { $0 == ":" ? "-" : "\($0)" }.joined()
        let (trust, password) = try credentials(directory)
        let key = PrivateKey()
        let request = AdmissionRequest(
            identity: Identity(.user, name), signingRequest: key.signingRequest(),
            proof: .password(password))
        let admission = try admit(request, addresses, trust, try invocation.requestTimeout())
        guard let own = Certificate(der: admission.certificate) else {
            throw Failure(.failure, "the controller sent no certificate")
        }
        var content = SecurityDirectory.Content()
        content.key = key
        content.chain =
            [own]
            + admission.state.authorities.compactMap {
                Certificate(der: $0.certificate)
            }.filter { own.isSigned(by: $0) }
        content.state = admission.state
        try Contexts.makeDirectory()
        try failing(
            library: SecurityDirectory([directory]).write(content, [.key, .certificate, .state]))
        contexts.contexts[label] = .init(
            controllers: addresses, identity: directory,
            topology: contexts.contexts[label]?.topology)
        contexts.current = label
        try contexts.write()
        return (directory, Int(own.validity.upperBound) * 1_000)
    }

    /// Sends the certificate request to each controller in turn until one issues the certificate, which only the active
    /// controller does. Stops at the first definite refusal, such as a wrong password.
    private static func admit(
        _ request: AdmissionRequest, _ addresses: [String], _ trust: ControllerTrust,
        _ timeout: Double
    ) throws(Failure) -> Admission {
        var last = Failure(.unreachable, "no controller answers")
        // The controller delays its response after wrong passwords.
        let deadline = Deadline(seconds: max(timeout, 15))
        for address in addresses {
            do throws(ClientError) {
                return try ControllerConnection.admit(
                    request, at: address, trusting: trust, deadline: deadline)
            } catch {
                last = Failure(error)
                guard
                    [.unreachable, .timeout, .answered(.notLeader), .answered(.unavailable)]
                        .contains(error.kind)
                else { throw last }
            }
        }
        throw last
    }
}
