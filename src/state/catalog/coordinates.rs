//! The `coordinates` table (`spec/semantics.md` 16).

use crate::storage::index::Table;
use crate::storage::key::{join, lower};
use crate::storage::radix::Slot;
use crate::storage::tables::Writer;
use crate::storage::watch::Space;
use crate::{Snapshot, WatchSet};
use std::sync::Arc;
use tribune_types::{Coordinate, Index, NodeCoordinate};

impl Writer {
    /// Stores coordinates. Those of unknown nodes are skipped, because only deleting a node removes
    /// its coordinates.
    pub fn update_coordinates(&mut self, rows: &[NodeCoordinate]) {
        for row in rows {
            if self.tables.node(&row.node).is_some() {
                self.put_coordinate(row.clone());
            }
        }
        self.bump_table(Table::Coordinates);
    }

    /// Stores a coordinate unchanged.
    pub fn put_coordinate(&mut self, row: NodeCoordinate) {
        self.touch(Space::NodeCoordinates, &row.node);
        self.tables.coordinates.insert(Slot::new(&join(&[&row.node, &row.segment]), row));
        self.bump_table(Table::Coordinates);
    }
}

impl Snapshot {
    /// Returns all coordinates, sorted by node.
    pub fn coordinates(&self, ws: &mut WatchSet) -> (Index, Vec<NodeCoordinate>) {
        ws.watch_table(Table::Coordinates);
        let rows = self.tables().coordinates.iter().map(|slot| slot.value.clone()).collect();
        (self.tables().indexes.table(Table::Coordinates), rows)
    }

    /// Returns a node's coordinates, sorted by segment.
    pub fn node_coordinates(&self, ws: &mut WatchSet, node: &str) -> (Index, Vec<NodeCoordinate>) {
        ws.watch(Space::NodeCoordinates, lower(node).as_bytes());
        ws.depend_tables(&[Table::Coordinates]);
        let rows = self.tables().coordinates.iter_prefix(&join(&[node])).map(|slot| slot.value.clone()).collect();
        (self.tables().indexes.table(Table::Coordinates), rows)
    }

    /// Returns a node's coordinate in the default segment, for sorting by distance.
    pub fn coordinate_of(&self, node: &str) -> Option<Arc<Coordinate>> {
        self.tables().coordinates.get(&join(&[node, ""]))?.value.coord.clone()
    }
}
