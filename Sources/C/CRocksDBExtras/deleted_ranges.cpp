#include "deleted_ranges.h"

#include <rocksdb/options.h>

#include <memory>
#include <string>

#include "table_files.h"

namespace {

/// Start and end of each range, each after one byte with its length. Absent if they do not fit.
const char kProperty[] = "rangekeeper.deleted-ranges";
constexpr size_t kKeyBytesMax = 255;
/// Properties of open files stay in memory.
constexpr size_t kPropertyBytesMax = 2048;

class Collector final : public rocksdb::TablePropertiesCollector {
  public:
    const char *Name() const override { return "DeletedRanges"; }

    rocksdb::Status AddUserKey(const rocksdb::Slice &key, const rocksdb::Slice &value,
                               rocksdb::EntryType type, rocksdb::SequenceNumber,
                               uint64_t) override {
        if (type == rocksdb::kEntryRangeDeletion) {
            append(key);
            append(value);
        }
        return rocksdb::Status::OK();
    }

    rocksdb::Status Finish(rocksdb::UserCollectedProperties *properties) override {
        if (fits_ && !bounds_.empty()) (*properties)[kProperty] = bounds_;
        return rocksdb::Status::OK();
    }

    rocksdb::UserCollectedProperties GetReadableProperties() const override { return {}; }

  private:
    void append(const rocksdb::Slice &key) {
        fits_ = fits_ && key.size() <= kKeyBytesMax && bounds_.size() < kPropertyBytesMax;
        if (!fits_) return;
        bounds_.push_back(static_cast<char>(key.size()));
        bounds_.append(key.data(), key.size());
    }

    std::string bounds_;
    bool fits_ = true;
};

class CollectorFactory final : public rocksdb::TablePropertiesCollectorFactory {
  public:
    const char *Name() const override { return "DeletedRanges"; }

    rocksdb::TablePropertiesCollector *CreateTablePropertiesCollector(Context) override {
        return new Collector;
    }
};

bool take_key(rocksdb::Slice &bounds, rocksdb::Slice &key) {
    if (bounds.empty()) return false;
    const size_t count = static_cast<unsigned char>(bounds[0]);
    if (count >= bounds.size()) return false;
    key = rocksdb::Slice(bounds.data() + 1, count);
    bounds.remove_prefix(1 + count);
    return true;
}

}  // namespace

void rangekeeper_record_deleted_ranges(void *options) {
    static_cast<rocksdb::Options *>(options)->table_properties_collector_factories.push_back(
        std::make_shared<CollectorFactory>());
}

bool rangekeeper_may_delete_in(const rocksdb::TableProperties &table, const rocksdb::Slice &from,
                               const rocksdb::Slice *to) {
    if (table.num_range_deletions == 0) return false;
    const auto property = table.user_collected_properties.find(kProperty);
    if (property == table.user_collected_properties.end()) return true;
    rocksdb::Slice bounds(property->second), start, end;
    for (uint64_t range = 0; range < table.num_range_deletions; range++) {
        if (!take_key(bounds, start) || !take_key(bounds, end)) return true;
        if (from.compare(end) < 0 && (to == nullptr || start.compare(*to) < 0)) return true;
    }
    return false;
}
