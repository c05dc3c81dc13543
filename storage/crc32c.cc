// Makes RocksDB checksum its write-ahead log with the CPU's CRC instruction, if the CPU has one.
//
// On x86-64, RocksDB chooses its code when it is compiled, so a portable build would always use the slow one.
// rocksdb.sh therefore compiles a second copy for SSE4.2, in the namespace `crc32c_sse42`. Both give the same checksums.

#include "util/crc32c.h"

#define Extend ExtendPortably
#include "util/crc32c.cc"
#undef Extend

namespace rocksdb::crc32c_sse42 {
uint32_t Extend(uint32_t crc, const char* data, size_t size);
}

uint32_t rocksdb::crc32c::Extend(uint32_t crc, const char* data, size_t size) {
#ifdef __x86_64__
  if (__builtin_cpu_supports("sse4.2") && __builtin_cpu_supports("pclmul")) {
    return crc32c_sse42::Extend(crc, data, size);
  }
#endif
  return ExtendPortably(crc, data, size);
}
