//! Name lookup in a program that is linked statically with glibc.
//!
//! The NSS modules that `/etc/nsswitch.conf` lists are built for the machine's glibc. If a static program with another
//! version loads them, it ends with a segmentation fault.
//!
//! This module is in the crate of `main`, since only that crate is compiled with `crt-static`.

/// Restricts a static program to the lookups that glibc has built in: files and DNS. Does nothing in a dynamically
/// linked program, which follows `/etc/nsswitch.conf`.
pub(crate) fn use_builtin_lookups() {
    #[cfg(all(target_feature = "crt-static", target_env = "gnu"))]
    {
        use std::ffi::{CStr, c_char, c_int};

        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        let databases: [(&CStr, &CStr); 4] =
            [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"group", c"files"), (c"services", c"files")];
        for (database, services) in databases {
            // SAFETY: both pointers are to static, NUL-terminated strings, and the C library copies what it keeps (nss.h).
            unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
        }
    }
}
