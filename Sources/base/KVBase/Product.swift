// Which version this is.

public enum Product {
    /// Of all programs of this repository.
    public static let version = "0.5.0"
}
