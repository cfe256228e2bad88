// Libgcrypt (the ciphers of TLS records), imported only by RecordCipher.
#pragma once
#include <gcrypt.h>
#include <stdbool.h>

// Once, before any other call. In its FIPS mode, which a kernel may switch on, it seals nothing with a nonce of the
// caller's, and TLS prescribes each one.
static inline bool rangekeeper_gcrypt_start(void) {
    return gcry_check_version(NULL) && (gcry_control(GCRYCTL_NO_FIPS_MODE, 0), !gcry_fips_mode_active());
}
