//! The program `sensorctl`.

mod dns;
mod program;

/// A node makes very many small allocations. With the system's allocator an update costs some 30 % more processor
/// time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Runs before `main` and before the allocator's own start, whose first touch of memory would bring pages of 2 MiB.
#[cfg(target_os = "linux")]
#[used]
#[unsafe(link_section = ".init_array.00100")]
static SMALL_PAGES: extern "C" fn() = {
    extern "C" fn small_pages() {
        sensorctl_gateway::machine::process::allow_large_pages(false);
    }
    small_pages
};

fn main() -> std::process::ExitCode {
    dns::use_builtin_lookups();
    program::main()
}
