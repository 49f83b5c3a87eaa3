//! What queues have been doing, for people: rates, ten minutes of history, what is wrong, and how long things take. No I/O.

mod concern;
mod figures;
mod histogram;
mod trail;

pub use concern::Concern;
pub use figures::{Figures, Order};
pub(crate) use figures::{Surveyed, trends};
pub(crate) use histogram::Histogram;
pub use trail::Series;
pub(crate) use trail::{Trail, step};
