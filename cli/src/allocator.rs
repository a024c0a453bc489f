//! The allocator of the process. Each message takes a handful of small allocations, made by one thread and
//! freed by another: with the system's allocator they cost a tenth of a node's time.

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;
