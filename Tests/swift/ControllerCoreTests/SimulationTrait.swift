import Glibc
import Testing

extension Trait where Self == ConditionTrait {
    /// For a suite or test that takes more than five seconds unoptimized. `make test` always runs it, `make check` only with a
    /// filter.
    static var simulation: Self {
        .disabled(
            if: getenv("RANGEKEEPER_SKIP_SIMULATIONS") != nil,
            "slow without optimization: select it with ARGS=\"--filter NAME\"")
    }
}
