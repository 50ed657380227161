// Wine 8 lacks bcryptprimitives.dll, from which Rust programs get random bytes. This file is built in its place.
#include <windows.h>

#include <ntsecapi.h>

__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T size) {
    return RtlGenRandom(data, size);
}
