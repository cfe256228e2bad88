/// An optional value that encodes nil as JSON null, whereas an `Optional` property would be omitted.
public struct Nullable<Value> {
    public var value: Value?

    public init(_ value: Value?) { self.value = value }
}

extension Nullable: Encodable where Value: Encodable {
    public func encode(to encoder: any Encoder) throws { try value.encode(to: encoder) }
}

extension Nullable: Decodable where Value: Decodable {
    public init(from decoder: any Decoder) throws { value = try Value?(from: decoder) }
}

extension Nullable: Sendable where Value: Sendable {}
