import KVBase

/// Limits the I/O rate of a scrub. It is called before and after each read, on the scrubbing thread.
public protocol ScrubRateLimiter: AnyObject, Sendable {
    /// Blocks until the read is allowed. Returns false if the scrub must end.
    func willRead(_ bytes: Int) -> Bool
    func didRead(_ bytes: Int)
}
