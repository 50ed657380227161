//! The hooks for 64-bit Windows.
//!
//! A program calls a DLL through its import address table, so defining a symbol has no effect.
//! Instead, the program's own table is pointed at the hooks. DLLs keep the original functions.

use std::ffi::{CStr, c_void};
use std::mem::transmute;
use std::ptr::null;
use std::sync::atomic::{AtomicPtr, Ordering};
use std::time::Duration;

use windows_sys::Win32::Foundation::{FILETIME, TRUE};
use windows_sys::Win32::System::Diagnostics::Debug::{
    IMAGE_DIRECTORY_ENTRY_IMPORT, IMAGE_NT_HEADERS64,
};
use windows_sys::Win32::System::LibraryLoader::GetModuleHandleW;
use windows_sys::Win32::System::Memory::{PAGE_READWRITE, VirtualProtect};
use windows_sys::Win32::System::Performance::QueryPerformanceFrequency;
use windows_sys::Win32::System::SystemServices::{
    IMAGE_DOS_HEADER, IMAGE_IMPORT_DESCRIPTOR, IMAGE_ORDINAL_FLAG64,
};
use windows_sys::core::BOOL;

use super::fill_if_seeded;
use crate::shared::entropy::clocks;

/// The time from 1601, when a `FILETIME` starts, to 1970.
const UNIX_EPOCH: Duration = Duration::from_hours(134_774 * 24);
const FILETIME_UNIT_NANOS: u128 = 100;
const NANOS_PER_SECOND: u128 = 1_000_000_000;

/// The address of a function.
type Address = *mut c_void;

// The original functions. Each is set before its hook can be called.
static REAL_PRNG: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
static REAL_COUNTER: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());
static REAL_TIME: AtomicPtr<c_void> = AtomicPtr::new(std::ptr::null_mut());

/// Must be called only once, or a hook would be taken for the original.
pub(super) fn install() {
    for (name, slot) in imports() {
        let (real, hook) = match name.to_str() {
            Ok("ProcessPrng") => (&REAL_PRNG, process_prng as Address),
            Ok("QueryPerformanceCounter") => (&REAL_COUNTER, performance_counter as Address),
            Ok("GetSystemTimePreciseAsFileTime") => (&REAL_TIME, system_time as Address),
            _ => continue,
        };
        let size = size_of::<Address>();
        let mut protection = 0;
        // SAFETY: the slot is writable while it is replaced, and the hook has the signature of the
        // original. Other threads see one or the other.
        unsafe {
            if VirtualProtect(slot.cast(), size, PAGE_READWRITE, &raw mut protection) != 0 {
                real.store(slot.read_unaligned(), Ordering::SeqCst);
                AtomicPtr::from_ptr(slot).store(hook, Ordering::SeqCst);
                VirtualProtect(slot.cast(), size, protection, &raw mut protection);
            }
        }
    }
}

/// The functions that the program imports by name, with their slots in the import address table.
fn imports() -> Vec<(&'static CStr, *mut Address)> {
    let mut imports = Vec::new();
    // SAFETY: the loader has followed the same offsets, and the image stays mapped. Both kinds of
    // list end with an entry of zeros.
    unsafe {
        let image = GetModuleHandleW(null());
        let at = |offset: u32| image.byte_add(offset as usize);
        let stub = image.cast::<IMAGE_DOS_HEADER>().read_unaligned();
        let headers = at(stub.e_lfanew as u32).cast::<IMAGE_NT_HEADERS64>();
        let directories = headers.read_unaligned().OptionalHeader.DataDirectory;
        let first = at(directories[usize::from(IMAGE_DIRECTORY_ENTRY_IMPORT)].VirtualAddress)
            .cast::<IMAGE_IMPORT_DESCRIPTOR>();
        let libraries = (0..)
            .map(|index| first.add(index).read_unaligned())
            .take_while(|library| library.Name != 0)
            .filter(|library| library.Anonymous.OriginalFirstThunk != 0);
        for library in libraries {
            let names = at(library.Anonymous.OriginalFirstThunk).cast::<u64>();
            let slots = at(library.FirstThunk).cast::<Address>();
            let entries = (0..)
                .map(|index| (names.add(index).read_unaligned(), slots.add(index)))
                .take_while(|(entry, _)| *entry != 0)
                .filter(|(entry, slot)| entry & IMAGE_ORDINAL_FLAG64 == 0 && slot.is_aligned());
            for (entry, slot) in entries {
                // A 16-bit hint precedes the name.
                let name = at(entry as u32).byte_add(size_of::<u16>());
                imports.push((CStr::from_ptr(name.cast()), slot));
            }
        }
    }
    imports
}

/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
unsafe extern "system" fn process_prng(buffer: *mut u8, length: usize) -> BOOL {
    type Real = unsafe extern "system" fn(*mut u8, usize) -> BOOL;
    // SAFETY: the original has this type and the same contract.
    unsafe {
        if fill_if_seeded(buffer, length) {
            return TRUE;
        }
        transmute::<Address, Real>(REAL_PRNG.load(Ordering::SeqCst))(buffer, length)
    }
}

/// # Safety
/// `ticks` must be valid for writes.
unsafe extern "system" fn performance_counter(ticks: *mut i64) -> BOOL {
    type Real = unsafe extern "system" fn(*mut i64) -> BOOL;
    // SAFETY: the original has this type and the same contract.
    unsafe {
        let Some(clocks) = clocks() else {
            return transmute::<Address, Real>(REAL_COUNTER.load(Ordering::SeqCst))(ticks);
        };
        let mut per_second = 0;
        QueryPerformanceFrequency(&raw mut per_second);
        ticks.write((clocks.monotonic.as_nanos() * per_second as u128 / NANOS_PER_SECOND) as i64);
    }
    TRUE
}

/// # Safety
/// `time` must be valid for writes.
unsafe extern "system" fn system_time(time: *mut FILETIME) {
    type Real = unsafe extern "system" fn(*mut FILETIME);
    // SAFETY: the original has this type and the same contract.
    unsafe {
        let Some(clocks) = clocks() else {
            return transmute::<Address, Real>(REAL_TIME.load(Ordering::SeqCst))(time);
        };
        let units = (UNIX_EPOCH + clocks.wall).as_nanos() / FILETIME_UNIT_NANOS;
        time.write(FILETIME {
            dwLowDateTime: units as u32,
            dwHighDateTime: (units >> u32::BITS) as u32,
        });
    }
}
