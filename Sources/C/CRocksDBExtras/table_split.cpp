// Opens a gap between the table files of the last level. RocksDB ingests a file into a level only if no file there
// spans its range, even where the two share no key.

#include <rocksdb/db.h>
#include <rocksdb/sst_partitioner.h>

#include <algorithm>
#include <memory>
#include <optional>
#include <vector>

#include "split_key.h"
#include "table_files.h"

thread_local const rocksdb::Slice *rangekeeper_split_key = nullptr;

namespace {

class SplitAtKey final : public rocksdb::SstPartitioner {
  public:
    explicit SplitAtKey(rocksdb::Slice key) : key_(key) {}

    const char *Name() const override { return "SplitAtKey"; }

    rocksdb::PartitionerResult ShouldPartition(const rocksdb::PartitionerRequest &step) override {
        const bool passes =
            step.prev_user_key->compare(key_) < 0 && step.current_user_key->compare(key_) >= 0;
        return passes ? rocksdb::kRequired : rocksdb::kNotRequired;
    }

    bool CanDoTrivialMove(const rocksdb::Slice &, const rocksdb::Slice &) override { return true; }

  private:
    rocksdb::Slice key_;
};

/// Gives a long run of keys with one prefix files of its own. Slices of a new table or replica arrive between two
/// prefixes, and the file that spans that place has to be rewritten first: this keeps it small.
class SeparateLongRuns final : public rocksdb::SstPartitioner {
  public:
    const char *Name() const override { return "SeparateLongRuns"; }

    rocksdb::PartitionerResult ShouldPartition(const rocksdb::PartitionerRequest &step) override {
        const uint64_t size = step.current_output_file_size;
        const bool is_new_file = size < last_size_;
        last_size_ = size;
        if (is_new_file) run_start_.reset();
        const bool ends_run = prefix(*step.prev_user_key) != prefix(*step.current_user_key);
        if ((ends_run || run_start_) && size - run_start_.value_or(0) >= long_run_bytes) {
            run_start_.reset();
            return rocksdb::kRequired;
        }
        if (ends_run) run_start_ = size;
        return rocksdb::kNotRequired;
    }

    bool CanDoTrivialMove(const rocksdb::Slice &, const rocksdb::Slice &) override { return true; }

  private:
    /// A node's keys begin with a store ID and a table ID.
    static constexpr size_t prefix_bytes = 8;
    /// Also the smallest file that is cut off.
    static constexpr uint64_t long_run_bytes = 2 << 20;

    static rocksdb::Slice prefix(const rocksdb::Slice &key) {
        return {key.data(), std::min(key.size(), prefix_bytes)};
    }

    /// The offset of the current run, if the file began with another one.
    std::optional<uint64_t> run_start_;
    uint64_t last_size_ = 0;
};

class SplitFactory final : public rocksdb::SstPartitionerFactory {
  public:
    const char *Name() const override { return "SplitFactory"; }

    std::unique_ptr<rocksdb::SstPartitioner>
    CreatePartitioner(const rocksdb::SstPartitioner::Context &) const override {
        if (rangekeeper_split_key == nullptr) return std::make_unique<SeparateLongRuns>();
        return std::make_unique<SplitAtKey>(*rangekeeper_split_key);
    }
};

}  // namespace

// What the C interface hands out begins with what it wraps.

void rangekeeper_allow_table_splits(void *options) {
    static_cast<rocksdb::Options *>(options)->sst_partitioner_factory =
        std::make_shared<SplitFactory>();
}

void rangekeeper_split_table(void *database, const char *key, size_t key_count,
                             uint64_t bytes_max) {
    rocksdb::DB *tree = *static_cast<rocksdb::DB **>(database);
    const rocksdb::Slice at(key, key_count);
    const int last_level = tree->NumberLevels() - 1;
    std::vector<rocksdb::LiveFileMetaData> files;
    tree->GetLiveFilesMetaData(&files);
    for (const auto &file : files) {
        const bool spans = at.compare(file.smallestkey) > 0 && at.compare(file.largestkey) < 0;
        if (file.level != last_level || !spans) continue;
        if (file.being_compacted || file.size > bytes_max) return;
        rocksdb::CompactionOptions options;
        // Means the database's own compression.
        options.compression = rocksdb::kDisableCompressionOption;
        rangekeeper_split_key = &at;
        // Another compaction may have taken the file. RocksDB reports a disk error at the next ingestion.
        tree->CompactFiles(options, {file.name}, last_level).PermitUncheckedError();
        rangekeeper_split_key = nullptr;
        return;
    }
}
