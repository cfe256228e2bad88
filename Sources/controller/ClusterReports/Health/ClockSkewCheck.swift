// Finds wall clocks that are too far from the cluster time.

import HealthCore
import KVBase

public struct ClockSkewCheck {
    private let offsets: [Subject: Int64]
    private let bound: Nanoseconds
    private let jump: Int64?

    /// `offsets` are in nanoseconds, and positive for a clock that is ahead of the cluster time. `jump` is the offset of
    /// most nodes' clocks, while the cluster time does not follow them.
    public init(offsets: [Subject: Int64], bound: Nanoseconds, jump: Int64? = nil) {
        (self.offsets, self.bound, self.jump) = (offsets, bound, jump)
    }

    func findings() -> [Finding] {
        if let jump {
            // Single offsets would only repeat this, or blame the clocks that have not jumped.
            return [
                Finding(
                    .clocksJumped, .critical, about: [],
                    text: "the clocks of most nodes have jumped, and are \(Self.describe(jump))",
                    advice:
                        "if the clocks are wrong, correct them now: the cluster time follows them"
                        + " within an hour, and records expire by it")
            ]
        }
        return offsets.filter { $0.value.magnitude > bound.count }.sorted {
            ($0.key.name, $0.key.kind.rawValue) < ($1.key.name, $1.key.kind.rawValue)
        }.map { daemon, offset in
            Finding(
                .clockSkew, .warning, about: [daemon],
                text: "the clock of \(daemon.name) is \(Self.describe(offset))",
                advice:
                    "correct the clock: check the time service on that machine (timedatectl, chronyc tracking)"
            )
        }
    }

    private static func describe(_ offset: Int64) -> String {
        let millis = offset.magnitude / 1_000_000
        let amount = millis < 10_000 ? "\(millis) ms" : "\((millis + 500) / 1_000) s"
        return "\(amount) \(offset > 0 ? "ahead of" : "behind") the cluster time"
    }
}
