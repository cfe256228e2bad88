// Which version this is.

public enum Product {
    /// The release version of all programs in this repository.
    public static let version = "0.5.0"
}
