//! Per-IP-address concurrency limits, so that one client cannot exhaust a resource.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Counts the slots in use per address. Clones share the counts.
#[derive(Clone, Debug, Default)]
pub struct AddressSlots(Arc<Mutex<HashMap<IpAddr, usize>>>);

impl AddressSlots {
    /// Acquires a slot for `address`. Returns `None` if it already has `limit` slots; 0 means no
    /// limit.
    pub fn take(&self, address: IpAddr, limit: usize) -> Option<Slot> {
        let mut taken = self.0.lock();
        let count = taken.entry(address).or_default();
        if limit > 0 && *count >= limit {
            return None;
        }
        *count += 1;
        Some(Slot { slots: self.clone(), address })
    }
}

/// An acquired slot, released on drop.
#[derive(Debug)]
pub struct Slot {
    slots: AddressSlots,
    address: IpAddr,
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.slots.0.lock();
        if let Some(count) = taken.get_mut(&self.address) {
            *count -= 1;
            if *count == 0 {
                taken.remove(&self.address);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_counted_per_address_and_released_on_drop() {
        let slots = AddressSlots::default();
        let [one, two] = ["127.0.0.1", "127.0.0.2"].map(|text| text.parse().expect("an address"));
        let first = slots.take(one, 1);
        assert!(first.is_some() && slots.take(one, 1).is_none() && slots.take(two, 1).is_some());
        assert!(slots.take(one, 0).is_some(), "0 is no limit");
        drop(first);
        assert!(slots.take(one, 1).is_some());
        assert!(slots.0.lock().is_empty());
    }
}
