#include "crc32.h"

enum { STRIDE = 8 };
static const uint32_t POLYNOMIAL = 0xEDB88320;

// tables[n][byte] is the remainder of that byte followed by n zero bytes ("slicing by 8").
static uint32_t tables[STRIDE][256];

void crc32_prepare(void) {
    for (uint32_t byte = 0; byte < 256; byte++) {
        uint32_t crc = byte;
        for (size_t zeros = 0; zeros < STRIDE; zeros++) {
            for (int bit = 0; bit < 8; bit++)
                crc = crc >> 1 ^ (crc & 1 ? POLYNOMIAL : 0);
            tables[zeros][byte] = crc;
        }
    }
}

uint32_t crc32_update(uint32_t crc, Span bytes) {
    crc = ~crc;
    Span next;
    while (read_span(&bytes, STRIDE, &next)) {
        crc = tables[7][(next.at[0] ^ crc) & 255] ^ tables[6][(next.at[1] ^ crc >> 8) & 255] ^
              tables[5][(next.at[2] ^ crc >> 16) & 255] ^ tables[4][next.at[3] ^ crc >> 24] ^
              tables[3][next.at[4]] ^ tables[2][next.at[5]] ^ tables[1][next.at[6]] ^
              tables[0][next.at[7]];
    }
    for (size_t i = 0; i < bytes.size; i++)
        crc = crc >> 8 ^ tables[0][(bytes.at[i] ^ crc) & 255];
    return ~crc;
}
