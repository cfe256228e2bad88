// Shares of numbers that daemons report, which may be arbitrarily large.

extension UInt64 {
    /// Returns this value in percent of `whole`, rounded down and at most 100. Returns 0 if `whole` is 0.
    public func percent(of whole: UInt64) -> UInt64 {
        whole == 0 ? 0 : UInt64(UInt128(Swift.min(self, whole)) * 100 / UInt128(whole))
    }
}
