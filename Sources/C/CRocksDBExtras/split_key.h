// The key at which the calling thread is splitting a table file; null while it is not.
#ifndef RANGEKEEPER_SPLIT_KEY_H
#define RANGEKEEPER_SPLIT_KEY_H

#include <rocksdb/slice.h>

extern thread_local const rocksdb::Slice *rangekeeper_split_key;

#endif
