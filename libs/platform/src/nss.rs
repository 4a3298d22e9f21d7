//! Disables glibc's NSS modules, so that name lookups are safe in a statically linked binary.
//!
//! Such a binary still loads the modules that the host's `/etc/nsswitch.conf` names, and with them the host's
//! own glibc. Modules with thread-local storage, such as systemd's, then crash. `files` and `dns` are built
//! in since glibc 2.34.

/// Restricts glibc's name service lookups in this process, including those of libraries, to the files in
/// `/etc` and DNS. Does nothing with other C libraries, which load no NSS modules.
///
/// # Safety
/// No other thread may exist.
pub unsafe fn disable_nss_modules() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    {
        use std::ffi::{c_char, c_int};
        unsafe extern "C" {
            /// Declared in `<nss.h>`.
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }
        // `passwd` has the home directory if HOME is not set.
        for (database, sources) in [(c"hosts", c"files dns"), (c"passwd", c"files"), (c"services", c"files")]
        {
            // SAFETY: both are static C strings, and no lookup runs concurrently.
            let result = unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
            assert_eq!(result, 0, "glibc rejected {sources:?} for {database:?}");
        }
    }
}
