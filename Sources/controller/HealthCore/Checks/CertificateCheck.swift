// RK076: a certificate that the cluster cannot renew expires soon.

import KVBase
import TelemetryCore

public enum CertificateCheck {
    /// Returns one finding for all externally issued certificates that expire within `before`, because they are usually
    /// issued together, or nil if there are none. RK072 covers certificates that the cluster renews itself.
    public static func finding(
        _ certificates: [(holder: Subject, validity: CertificateValidity)], before: Nanoseconds,
        now: Timestamp
    ) -> Finding? {
        let horizon = now + before.millisecondsRoundedUp
        let due = certificates.filter { !$0.validity.isManaged && $0.validity.expires <= horizon }
            .sorted { $0.validity.expires < $1.validity.expires }
        guard let first = due.first else { return nil }
        let left =
            first.validity.expires.milliseconds - min(first.validity.expires, now).milliseconds
        let others = Set(due.map(\.holder.name)).subtracting([first.holder.name]).sorted()
        return Finding(
            .certificateExpiring, left == 0 ? .risk : .caution, related: due.map(\.holder),
            text: "a certificate of \(first.holder.name) (\(first.validity.use)) "
                + (left == 0
                    ? "has expired" : "expires in \(text(minutes: (left + 59_999) / 60_000))")
                + (others.isEmpty ? "" : "; also due: \(others.abbreviated())"),
            advice: "issue new certificates with your CA and replace the files")
    }

    private static func text(minutes: UInt64) -> String {
        minutes < 120
            ? "\(minutes) min" : minutes < 2_880 ? "\(minutes / 60) h" : "\(minutes / 1_440) d"
    }
}
