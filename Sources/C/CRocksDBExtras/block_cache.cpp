#include "block_cache.h"

#include <rocksdb/cache.h>

// What the C interface hands out begins with what it wraps.

void rangekeeper_cache_spins(void *options) {
    static_cast<rocksdb::LRUCacheOptions *>(options)->use_adaptive_mutex = true;
}
