// The checksum of a whole table file, which the manifest records.
#ifndef RANGEKEEPER_FILE_CHECKSUM_H
#define RANGEKEEPER_FILE_CHECKSUM_H

#include <isa-l/crc64.h>
#include <rocksdb/file_checksum.h>

#include <cstdint>
#include <string>

/// ISA-L's CRC-64 is wider than RocksDB's own CRC32C, and uses the processor's instructions in any build.
class FileChecksum final : public rocksdb::FileChecksumGenerator {
  public:
    /// Stored in the manifest with each checksum, so another function needs another name.
    static constexpr char kName[] = "rangekeeper.crc64";

    const char *Name() const override { return kName; }

    void Update(const char *data, size_t count) override {
        crc_ = crc64_ecma_refl(crc_, reinterpret_cast<const unsigned char *>(data), count);
    }

    void Finalize() override {}

    std::string GetChecksum() const override { return encode(crc_); }

    uint64_t value() const { return crc_; }

    /// The manifest holds a checksum as 8 bytes, little-endian.
    static std::string encode(uint64_t crc) {
        std::string bytes;
        for (int shift = 0; shift < 64; shift += 8) bytes.push_back(char(crc >> shift));
        return bytes;
    }

    static uint64_t decode(const std::string &bytes) {
        uint64_t crc = 0;
        for (auto byte = bytes.rbegin(); byte != bytes.rend(); ++byte) crc = crc << 8 | uint8_t(*byte);
        return crc;
    }

  private:
    uint64_t crc_ = 0;
};

#endif
