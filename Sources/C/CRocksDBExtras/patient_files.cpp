#include "patient_files.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <rocksdb/env.h>
#include <rocksdb/file_system.h>
#include <rocksdb/options.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include <algorithm>
#include <atomic>
#include <chrono>
#include <cstring>
#include <memory>
#include <mutex>
#include <string>

#include "files_opened.h"
#include "paced_files.h"
#include "split_key.h"

thread_local uint64_t rangekeeper_files_opened = 0;

namespace {

thread_local bool is_patient = false;

using rocksdb::IODebugContext;
using rocksdb::IOOptions;
using rocksdb::IOStatus;

/// Errors that pass by themselves.
constexpr int kPassing[] = {ENOSPC, EDQUOT, EMFILE, ENFILE, ENOMEM};
constexpr useconds_t kPauseMicroseconds = 50'000;
/// Compactions write nothing for so long after one that found no room.
constexpr std::chrono::seconds kCompactionRest(5);

IOStatus error(const std::string &what, const std::string &path, int code) {
    const std::string text = what + " " + path;
    return code == ENOSPC ? IOStatus::NoSpace(text, strerror(code))
                          : IOStatus::IOError(text, strerror(code));
}

/// RocksDB makes a compaction again by itself after such an error, which is not one of `NoSpace`.
IOStatus compaction_error(const std::string &path, int code) {
    IOStatus status = IOStatus::IOError("compact into " + path, strerror(code));
    status.SetRetryable(true);
    return status;
}

bool is_table(const std::string &path) {
    return path.size() > 4 && path.compare(path.size() - 4, 4, ".sst") == 0;
}

class Patience {
  public:
    /// True once it is worth to try again. Only threads that nobody waits for do: others have callers who do.
    bool wait(int code) {
        bool passes = false;
        for (int passing : kPassing) passes = passes || code == passing;
        if (!passes || ended_) return false;
        if (!is_patient && !runs_on("rocksdb:")) return false;
        lack_ = code;
        usleep(kPauseMicroseconds);
        lack_ = 0;
        return !ended_;
    }

    /// What is being written is the output of a compaction.
    static bool compacts(const std::string &path) {
        return is_table(path) && (rangekeeper_split_key != nullptr || runs_on("rocksdb:low") ||
                                  runs_on("rocksdb:bottom"));
    }

    void compaction_failed() {
        compacts_again_at_ = Clock::now() + kCompactionRest;
        failed_compactions_++;
    }

    unsigned failed_compactions() const { return failed_compactions_; }

    void await_compaction() const {
        while (!ended_ && !is_urgent_ && Clock::now() < compacts_again_at_.load()) {
            usleep(kPauseMicroseconds);
        }
    }

    bool compactions_rest() const { return Clock::now() < compacts_again_at_.load(); }
    void set_urgent(bool is_urgent) { is_urgent_ = is_urgent; }

    /// Whoever holds it keeps other threads from beginning a table file.
    std::recursive_mutex new_tables;

    /// False if its holder may be waiting for the room that the caller has taken.
    bool await_new_tables() {
        while (!new_tables.try_lock()) {
            if (lack_ != 0) return false;
            usleep(1'000);
        }
        new_tables.unlock();
        return true;
    }

    /// All null unless the files are paced.
    rangekeeper_pacing pacing{};
    std::atomic<uint64_t> table_opens{0};

    /// A file that is split for a slice counts as part of that slice, which waits for it.
    void *pacer_of(const std::string &path) const {
        if (pacing.pacer_of == nullptr) return nullptr;
        return pacing.pacer_of(pacing.context, path.c_str(), runs_on("rocksdb:"));
    }

    void end() { ended_ = true; }
    int lack() const { return lack_; }

  private:
    using Clock = std::chrono::steady_clock;

    static std::string thread() {
        char name[16] = "";
        return pthread_getname_np(pthread_self(), name, sizeof name) == 0 ? name : "";
    }

    static bool runs_on(const char *prefix) { return thread().rfind(prefix, 0) == 0; }

    std::atomic<bool> ended_{false};
    std::atomic<bool> is_urgent_{false};
    std::atomic<int> lack_{0};
    std::atomic<unsigned> failed_compactions_{0};
    std::atomic<Clock::time_point> compacts_again_at_{Clock::time_point()};
};

/// After an error nothing more is written, and every sync fails.
class PatientFile final : public rocksdb::FSWritableFile {
  public:
    /// Without `patience` nobody waits, and what cannot be written is left out.
    PatientFile(int file, uint64_t size, std::string path, Patience *patience)
        : file_(file),
          size_(size),
          path_(std::move(path)),
          patience_(patience),
          is_compacted_(patience != nullptr && Patience::compacts(path_)),
          pacer_(patience == nullptr ? nullptr : patience->pacer_of(path_)) {}

    ~PatientFile() override {
        if (file_ >= 0) close(file_);
    }

    using FSWritableFile::Append;
    IOStatus Append(const rocksdb::Slice &data, const IOOptions &, IODebugContext *) override {
        size_t done = 0;
        while (failure_ == 0 && done < data.size()) {
            const size_t step = pacer_ == nullptr ? 0 : patience_->pacing.step_bytes(pacer_);
            if (step != 0 && unsynced_ >= step) {
                end_step();
                continue;
            }
            const size_t left = data.size() - done;
            const size_t count = step == 0 ? left : std::min(left, step - unsynced_);
            ssize_t written = pwrite(file_, data.data() + done, count, off_t(size_ + done));
            if (written > 0) {
                done += size_t(written);
                unsynced_ += size_t(written);
            } else if (patience_ == nullptr) {
                break;
            } else if (written < 0 && is_compacted_ && (errno == ENOSPC || errno == EDQUOT)) {
                give_back(errno);
            } else if (written == 0 || (errno != EINTR && !patience_->wait(errno))) {
                failure_ = written == 0 ? EIO : errno;
            }
        }
        size_ += patience_ == nullptr ? done : data.size();
        return IOStatus::OK();
    }

    IOStatus Truncate(uint64_t size, const IOOptions &, IODebugContext *) override {
        if (failure_ == 0 && ftruncate(file_, off_t(size)) != 0) failure_ = errno;
        size_ = size;
        return status("truncate");
    }

    IOStatus Close(const IOOptions &, IODebugContext *) override {
        if (file_ >= 0 && close(file_) != 0 && failure_ == 0) failure_ = errno;
        file_ = -1;
        return status("close");
    }

    IOStatus Flush(const IOOptions &, IODebugContext *) override { return IOStatus::OK(); }

    IOStatus Sync(const IOOptions &, IODebugContext *) override {
        if (failure_ == 0 && fdatasync(file_) != 0) failure_ = errno;
        return status("sync");
    }

    IOStatus Fsync(const IOOptions &, IODebugContext *) override {
        if (failure_ == 0 && fsync(file_) != 0) failure_ = errno;
        return status("sync");
    }

    IOStatus RangeSync(uint64_t offset, uint64_t count, const IOOptions &,
                       IODebugContext *) override {
        // Only to have the disk begin early.
        if (failure_ == 0) {
            sync_file_range(file_, off_t(offset), off_t(count), SYNC_FILE_RANGE_WRITE);
        }
        return IOStatus::OK();
    }

    uint64_t GetFileSize(const IOOptions &, IODebugContext *) override { return size_; }
    bool IsSyncThreadSafe() const override { return true; }

  private:
    /// The kernel reports a failed write only once, so the error is kept for the final sync.
    void end_step() {
        const auto began = std::chrono::steady_clock::now();
        if (fdatasync(file_) != 0) failure_ = errno;
        const std::chrono::nanoseconds duration = std::chrono::steady_clock::now() - began;
        const int64_t cpu = thread_cpu_nanoseconds();
        patience_->pacing.did_sync(pacer_, unsynced_, duration.count(),
                                   is_compacted_ ? cpu - step_began_cpu_ : 0);
        step_began_cpu_ = cpu;
        unsynced_ = 0;
    }

    static int64_t thread_cpu_nanoseconds() {
        timespec time{};
        clock_gettime(CLOCK_THREAD_CPUTIME_ID, &time);
        return time.tv_sec * INT64_C(1000000000) + time.tv_nsec;
    }

    /// Nobody may wait for room and hold what others wait for. What is compacted is still there: it can be
    /// compacted again.
    void give_back(int code) {
        failure_ = ftruncate(file_, 0) == 0 ? code : errno;
        has_given_back_ = true;
        patience_->compaction_failed();
    }

    IOStatus status(const char *what) const {
        if (failure_ == 0) return IOStatus::OK();
        return has_given_back_ ? compaction_error(path_, failure_) : error(what, path_, failure_);
    }

    int file_;
    uint64_t size_;
    std::string path_;
    Patience *patience_;
    bool is_compacted_;
    void *pacer_;
    /// Bytes written since the last step ended.
    size_t unsynced_ = 0;
    /// One thread creates and writes a table file.
    int64_t step_began_cpu_ = thread_cpu_nanoseconds();
    std::atomic<int> failure_{0};
    std::atomic<bool> has_given_back_{false};
};

class PatientFileSystem final : public rocksdb::FileSystemWrapper {
  public:
    explicit PatientFileSystem(Patience *patience)
        : FileSystemWrapper(rocksdb::FileSystem::Default()), patience_(patience) {}

    const char *Name() const override { return "PatientFileSystem"; }

    IOStatus NewWritableFile(const std::string &path, const rocksdb::FileOptions &,
                             std::unique_ptr<rocksdb::FSWritableFile> *result,
                             IODebugContext *) override {
        return create(path, O_TRUNC, result);
    }

    IOStatus ReopenWritableFile(const std::string &path, const rocksdb::FileOptions &,
                                std::unique_ptr<rocksdb::FSWritableFile> *result,
                                IODebugContext *) override {
        return create(path, 0, result);
    }

    /// What RocksDB tells for people. It does so under its lock, so nobody may wait for it.
    IOStatus NewLogger(const std::string &path, const IOOptions &options,
                       std::shared_ptr<rocksdb::Logger> *result, IODebugContext *debug) override {
        return PatientFileSystem(nullptr).FileSystem::NewLogger(path, options, result, debug);
    }

    IOStatus NewRandomAccessFile(const std::string &path, const rocksdb::FileOptions &options,
                                 std::unique_ptr<rocksdb::FSRandomAccessFile> *result,
                                 IODebugContext *debug) override {
        rangekeeper_files_opened++;
        if (patience_ != nullptr && is_table(path)) patience_->table_opens++;
        return opened([&] { return target()->NewRandomAccessFile(path, options, result, debug); });
    }

    IOStatus NewSequentialFile(const std::string &path, const rocksdb::FileOptions &options,
                               std::unique_ptr<rocksdb::FSSequentialFile> *result,
                               IODebugContext *debug) override {
        return opened([&] { return target()->NewSequentialFile(path, options, result, debug); });
    }

    IOStatus DeleteFile(const std::string &path, const IOOptions &options,
                        IODebugContext *debug) override {
        if (patience_ != nullptr && patience_->pacing.unlink_table != nullptr && is_table(path) &&
            patience_->pacing.unlink_table(patience_->pacing.context, path.c_str()) != 0) {
            return IOStatus::OK();
        }
        return target()->DeleteFile(path, options, debug);
    }

  private:
    IOStatus create(const std::string &path, int flags,
                    std::unique_ptr<rocksdb::FSWritableFile> *result) {
        if (patience_ != nullptr && Patience::compacts(path)) patience_->await_compaction();
        if (patience_ != nullptr && is_table(path) && !patience_->await_new_tables()) {
            patience_->compaction_failed();
            return compaction_error(path, ENOSPC);
        }
        int file;
        do {
            file = open(path.c_str(), O_WRONLY | O_CREAT | O_CLOEXEC | flags, 0644);
        } while (file < 0 && (errno == EINTR || waits(errno)));
        if (file < 0) return error("create", path, errno);
        off_t size = lseek(file, 0, SEEK_END);
        result->reset(new PatientFile(file, uint64_t(size < 0 ? 0 : size), path, patience_));
        return IOStatus::OK();
    }

    /// RocksDB's own files say what was wrong in words alone.
    template <typename Open> IOStatus opened(Open open) {
        while (true) {
            IOStatus status = open();
            if (status.ok()) return status;
            const std::string text = status.ToString();
            int code = 0;
            for (int passing : kPassing) {
                if (text.find(strerror(passing)) != std::string::npos) code = passing;
            }
            if (code == 0 || !waits(code)) return status;
        }
    }

    bool waits(int code) { return patience_ != nullptr && patience_->wait(code); }

    Patience *patience_;
};

}  // namespace

struct rangekeeper_patience {
    Patience patience;
    std::unique_ptr<rocksdb::Env> environment;
};

namespace {
std::atomic<int> databases{0};
}

rangekeeper_patience *rangekeeper_patience_create(void) {
    auto *created = new rangekeeper_patience;
    // The threads are shared: those of one disk that wait must leave some for the others.
    const int count = ++databases;
    rocksdb::Env::Default()->IncBackgroundThreadsIfNeeded(count, rocksdb::Env::LOW);
    rocksdb::Env::Default()->IncBackgroundThreadsIfNeeded(count, rocksdb::Env::HIGH);
    created->environment =
        rocksdb::NewCompositeEnv(std::make_shared<PatientFileSystem>(&created->patience));
    return created;
}

void rangekeeper_patience_use(rangekeeper_patience *patience, void *options) {
    // What the C interface hands out begins with RocksDB's own options.
    static_cast<rocksdb::Options *>(options)->env = patience->environment.get();
}

void rangekeeper_pace_files(rangekeeper_patience *patience, rangekeeper_pacing pacing) {
    patience->patience.pacing = pacing;
}

uint64_t rangekeeper_table_opens(const rangekeeper_patience *patience) {
    return patience->patience.table_opens;
}

void rangekeeper_patience_has_thread(int waits) { is_patient = waits != 0; }

int rangekeeper_patience_lack(const rangekeeper_patience *patience) {
    return patience->patience.lack();
}

unsigned rangekeeper_patience_failed_compactions(const rangekeeper_patience *patience) {
    return patience->patience.failed_compactions();
}

int rangekeeper_patience_compactions_rest(const rangekeeper_patience *patience) {
    return patience->patience.compactions_rest();
}

void rangekeeper_patience_set_urgent(rangekeeper_patience *patience, int is_urgent) {
    patience->patience.set_urgent(is_urgent != 0);
}

void rangekeeper_patience_lock_tables(rangekeeper_patience *patience) {
    patience->patience.new_tables.lock();
}

void rangekeeper_patience_unlock_tables(rangekeeper_patience *patience) {
    patience->patience.new_tables.unlock();
}

void rangekeeper_patience_end(rangekeeper_patience *patience) { patience->patience.end(); }

void rangekeeper_patience_destroy(rangekeeper_patience *patience) {
    --databases;
    delete patience;
}
