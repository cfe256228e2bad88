// Finds daemons whose wall clock is too far from the active controller's.

import HealthCore
import KVBase

public struct ClockSkewCheck {
    private let offsets: [Subject: Int64]
    private let bound: Nanoseconds

    /// `offsets` are in nanoseconds, and positive for a clock that is ahead of the controller's.
    public init(offsets: [Subject: Int64], bound: Nanoseconds) {
        (self.offsets, self.bound) = (offsets, bound)
    }

    func findings(controller: String) -> [Finding] {
        let found = offsets.filter { $0.value.magnitude > bound.count }
        let isOwnSuspect = HealthPolicy.isOwnClockSuspect(skewed: found.count, of: offsets.count)
        return found.sorted {
            ($0.key.name, $0.key.kind.rawValue) < ($1.key.name, $1.key.kind.rawValue)
        }.map { daemon, offset in
            let millis = offset.magnitude / 1_000_000
            return Finding(
                .clockSkew, .warning, about: [daemon],
                text: "the clock of \(daemon.name) is "
                    + (millis < 10_000 ? "\(millis) ms " : "\((millis + 500) / 1_000) s ")
                    + (offset > 0 ? "ahead of" : "behind")
                    + " that of the active controller, \(controller)",
                advice: isOwnSuspect
                    ? "most clocks differ: check the clock of \(controller) first (timedatectl)"
                    : "correct the clock: check the time service on that machine (timedatectl, chronyc tracking)"
            )
        }
    }
}
