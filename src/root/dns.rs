//! Names of machines, for a program that brings its own C library.
//!
//! The modules that `/etc/nsswitch.conf` lists belong to the machine's C library. Loaded by another one, they end the process with
//! a segmentation fault.
//!
//! It stands beside `main`, since only that crate is told that the program is static.

/// Lets a static program look for names in files and in the DNS alone. Others ask as their machine does.
pub(crate) fn stay_within_program() {
    #[cfg(all(target_feature = "crt-static", target_env = "gnu"))]
    {
        use std::ffi::{CStr, c_char, c_int};

        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
        }
        let databases: [(&CStr, &CStr); 4] =
            [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"group", c"files"), (c"services", c"files")];
        for (database, services) in databases {
            // SAFETY: both are strings that end, and the C library copies what it keeps (nss.h).
            unsafe { __nss_configure_lookup(database.as_ptr(), services.as_ptr()) };
        }
    }
}
