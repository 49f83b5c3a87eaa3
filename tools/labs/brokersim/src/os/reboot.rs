//! A boot after which the broker starts at once. Other boots draw an uptime of up to hours.

use super::{Os, SECOND};

impl Os {
    pub(crate) fn reboot(&mut self, machine: usize) {
        self.switch_off(machine);
        self.boot(machine);
        self.machines[machine].uptime_at_boot = SECOND;
    }
}
