// The CRC-32 of zlib. It is computed here so that the module links against the C library alone.
#pragma once

#include "bytes.h"

// Call once, before `crc32_update`.
void crc32_prepare(void);

// Returns `zlib.crc32(bytes, crc)`.
uint32_t crc32_update(uint32_t crc, Span bytes);
