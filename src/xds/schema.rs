//! The protobuf descriptors of Envoy's v3 API. `schema/README.md` describes their source.

use prost_reflect::{DescriptorPool, FieldDescriptor, Kind, MessageDescriptor};
use std::sync::LazyLock;

/// Decoded on first use, so an agent that serves no Envoy spends no time or memory on it.
static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(&include_bytes!("schema/envoy.binpb")[..]).expect("the embedded descriptor set is valid")
});

/// Returns the message type with this full name, if the schema has it.
pub fn find(name: &str) -> Option<MessageDescriptor> {
    POOL.get_message_by_name(name).filter(|message| !message.is_map_entry())
}

/// Returns whether a message is one of protobuf's well-known types, whose JSON form is not an
/// object of its fields.
pub fn is_well_known(message: &MessageDescriptor) -> bool {
    message.package_name() == "google.protobuf"
}

/// Returns the type of a singular field, of the items of a list, or of the values of a map.
pub fn element_kind(field: &FieldDescriptor) -> Kind {
    match field.kind() {
        Kind::Message(entry) if field.is_map() => entry.map_entry_value_field().kind(),
        kind => kind,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn descriptor_set_has_every_root() {
        for name in include_str!("schema/roots.txt").lines() {
            assert!(find(name).is_some(), "{name} is missing: run schema/update.sh");
        }
    }
}
