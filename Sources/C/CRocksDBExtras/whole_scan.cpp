#include "whole_scan.h"

#include <rocksdb/db.h>
#include <rocksdb/iterator.h>
#include <rocksdb/options.h>
#include <rocksdb/perf_context.h>
#include <rocksdb/table_properties.h>

#include <cstdlib>
#include <cstring>
#include <memory>
#include <string>

#include "deleted_ranges.h"
#include "files_opened.h"

namespace {

/// What the calling thread has read so far.
struct Reads {
    uint64_t files = rangekeeper_files_opened;
    uint64_t blocks = rocksdb::get_perf_context()->block_read_count;

    bool have_risen() const {
        const Reads now;
        return now.files != files || now.blocks != blocks;
    }
};

char *copy(const std::string &text) {
    char *copied = static_cast<char *>(malloc(text.size() + 1));
    if (copied != nullptr) memcpy(copied, text.c_str(), text.size() + 1);
    return copied;
}

}  // namespace

/// An iterator that takes no notice of deleted ranges tells every error. It reads alone until it meets a
/// deleted range. From then on another one gives out the records, and drops errors. But what cannot be
/// read is in no cache: whoever needs it opens a file or reads a block. So a place that is reached without
/// either is the right one, and a step that read something is made again, with what it read in the caches.
struct rangekeeper_scan {
  public:
    rangekeeper_scan(rocksdb::DB *database, const rocksdb::ReadOptions &options)
        : database_(database), options_(options), options_of_all_(options),
          may_stream_(options.snapshot != nullptr) {
        options_of_all_.ignore_range_deletions = true;
        // Called for each table file that the iterator comes to.
        options_of_all_.table_filter = [this](const rocksdb::TableProperties &table) {
            has_deleted_ranges_ = has_deleted_ranges_ ||
                                  rangekeeper_may_delete_in(table, from_, options_.iterate_upper_bound);
            return true;
        };
    }

    void seek(const rocksdb::Slice &key) {
        from_ = key.ToString();
        open(all_, options_of_all_);
        if (has_deleted_ranges_) find_visible();
    }

    void next() {
        if (visible_ == nullptr) {
            all_->Next();
            if (may_stream_ && all_->Valid()) stream_if_long();
            if (!has_deleted_ranges_ || !all_->Valid()) return;
            from_ = all_->key().ToString();
            return find_visible();
        }
        from_.assign(visible_->key().data(), visible_->key().size());
        from_.push_back('\0');
        const Reads before;
        visible_->Next();
        if (before.have_risen()) find_visible();
    }

    const rocksdb::Iterator &iterator() const { return visible_ ? *visible_ : *all_; }

  private:
    static constexpr int kAttempts = 3;
    static constexpr size_t kCachedBytesMax = 1 << 20;
    static constexpr size_t kReadAheadBytes = 256 << 10;

    /// The rest of a long scan is read in large pieces, and evicts nothing from the block cache.
    void stream_if_long() {
        bytes_ += all_->key().size() + all_->value().size();
        if (bytes_ < kCachedBytesMax) return;
        may_stream_ = false;
        rocksdb::ReadOptions streaming = options_of_all_;
        streaming.fill_cache = false;
        streaming.readahead_size = kReadAheadBytes;
        from_ = all_->key().ToString();
        open(all_, streaming);
    }

    /// `iterator` keeps the blocks that it stands at in the cache until the new one has found them.
    void open(std::unique_ptr<rocksdb::Iterator> &iterator, const rocksdb::ReadOptions &options) {
        std::unique_ptr<rocksdb::Iterator> opened(database_->NewIterator(options));
        opened->Seek(from_);
        iterator = std::move(opened);
    }

    /// Goes to the first record from `from_` on that is in no deleted range.
    void find_visible() {
        for (int attempt = 0; attempt < kAttempts; attempt++) {
            // First: it opens the files of level 0, or tells why it cannot.
            open(all_, options_of_all_);
            if (!all_->status().ok()) return visible_.reset();
            const Reads before;
            open(visible_, options_);
            if (!before.have_risen()) return;
        }
        // Something on the way cannot be read, or the cache is too small.
        while (all_->Valid() && is_in_front(all_->key())) all_->Next();
        if (!all_->status().ok()) visible_.reset();
    }

    /// Of the place that was found.
    bool is_in_front(const rocksdb::Slice &key) const {
        return !visible_->Valid() || key.compare(visible_->key()) < 0;
    }

    rocksdb::DB *database_;
    rocksdb::ReadOptions options_;
    rocksdb::ReadOptions options_of_all_;
    /// Only under a snapshot, where a new iterator sees the same records.
    bool may_stream_;
    /// Of the keys and values passed so far.
    size_t bytes_ = 0;
    /// Gives out deleted ranges too.
    std::unique_ptr<rocksdb::Iterator> all_;
    /// Null as long as there are none, and behind an error.
    std::unique_ptr<rocksdb::Iterator> visible_;
    /// Where the step at hand begins.
    std::string from_;
    bool has_deleted_ranges_ = false;
};

rangekeeper_scan *rangekeeper_scan_begin(const void *database, const void *options,
                                         const char *key, size_t key_count) {
    // What the C interface hands out begins with what it wraps.
    auto *scan = new rangekeeper_scan(*static_cast<rocksdb::DB *const *>(database),
                                      *static_cast<const rocksdb::ReadOptions *>(options));
    scan->seek(rocksdb::Slice(key, key_count));
    return scan;
}

int rangekeeper_scan_record(const rangekeeper_scan *scan, const char **key, size_t *key_count,
                            const char **value, size_t *value_count) {
    const rocksdb::Iterator &iterator = scan->iterator();
    if (!iterator.Valid()) return 0;
    const rocksdb::Slice found_key = iterator.key(), found_value = iterator.value();
    *key = found_key.data();
    *key_count = found_key.size();
    *value = found_value.data();
    *value_count = found_value.size();
    return 1;
}

void rangekeeper_scan_next(rangekeeper_scan *scan) { scan->next(); }

char *rangekeeper_scan_stop(const rangekeeper_scan *scan, size_t *count) {
    const rocksdb::Iterator &iterator = scan->iterator();
    if (iterator.Valid() || !iterator.status().IsIncomplete()) return nullptr;
    std::string key;
    if (!const_cast<rocksdb::Iterator &>(iterator)
             .GetProperty("rocksdb.iterator.internal-key", &key)
             .ok()) {
        return nullptr;
    }
    *count = key.size();
    return copy(key);
}

char *rangekeeper_scan_error(const rangekeeper_scan *scan) {
    const rocksdb::Status status = scan->iterator().status();
    return status.ok() ? nullptr : copy(status.ToString());
}

void rangekeeper_scan_end(rangekeeper_scan *scan) { delete scan; }
