//! The `tribune` binary: sets the global allocator and runs the command line.

#[global_allocator]
static ALLOCATOR: tribune::allocator::MiMalloc = tribune::allocator::MiMalloc;

fn main() {
    std::process::exit(tribune::cli::run(std::env::args_os().collect()));
}
