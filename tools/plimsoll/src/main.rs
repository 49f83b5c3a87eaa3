//! The `plimsoll` command. One file for each subcommand; the engine does the work.
#![allow(
    clippy::disallowed_methods,
    reason = "not the engine: a tool reads clocks and ordinary files itself"
)]

mod args;
mod balance;

mod manual;
#[cfg(feature = "relay")]
mod relay;
mod remote;
mod serve;
mod signals;
mod storage;

use plimsoll_broker_core::share::allocator::Allocator;
use plimsoll_log::output;
use std::process::ExitCode;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    #[cfg(all(feature = "scripts", target_os = "linux"))]
    if let Some(code) = serve::scripts::run_or_enable() {
        return code;
    }
    match args::Cli::read() {
        Ok(cli) => plimsoll_log::args::run(cli.json, || cli.run()),
        Err(error) => plimsoll_log::args::refuse(&error),
    }
}

#[cfg(test)]
mod tests {
    /// Other tests allocate meanwhile, but far less. The block's pages are never touched.
    #[test]
    fn a_node_sees_the_heap_grow_before_its_next_sample() {
        let dir = tempfile::tempdir().unwrap();
        let used =
            plimsoll::Node::builder(dir.path()).without_threads().open().unwrap().memory_used();
        let quarters = || (used() + (1 << 27)) >> 28;
        let mut block = std::hint::black_box(Vec::<u8>::with_capacity(1 << 28));
        assert_eq!(quarters(), 1);
        block.reserve_exact(2 << 28);
        assert_eq!(quarters(), 2);
        drop(block);
        assert_eq!(quarters(), 0);
    }
}
