// Whether the operator's machine has the secrets that `apply` will read.

/// An unusable secret of Alertmanager is a failure. Any other is only a note, because scripts may run `cluster check`,
/// also with `--strict`, on a machine that lacks those secrets.
enum SecretChecks {
    private static let remedy =
        "provide the secret on the machine that runs apply, or correct the reference"

    static func findings(_ seen: CheckObservations) -> [CheckFinding] {
        messages(seen, ofAlertmanager: true).map {
            CheckFinding(.failure, .secret, host: nil, $0, remedy: remedy)
        }
    }

    static func notes(_ seen: CheckObservations) -> [ApplyRemark] {
        messages(seen, ofAlertmanager: false).map { ApplyRemark(.secret, "\($0); \(remedy)") }
    }

    private static func messages(_ seen: CheckObservations, ofAlertmanager: Bool) -> [String] {
        let keys = seen.secretProblems.keys.sorted()
        return keys.filter { $0.hasPrefix("alertmanager.") == ofAlertmanager }
            .compactMap { seen.secretProblems[$0] }
    }
}
