// The product's release version.

public enum Product {
    /// The release version of all programs in this repository.
    public static let version = "0.6.0"
}
