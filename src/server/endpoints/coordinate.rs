//! `Coordinate.*`: network coordinates (`spec/semantics.md` 16). The leader writes updates in
//! batches.

use crate::endpoints::catalog::meta_at;
use crate::{Endpoint, ReadContext, ReadEndpoint, ServedBy, Server};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use tribune_acl::{Access, Resource};
use tribune_messages::requests::*;
use tribune_rpc::method::*;
use tribune_state::Command;
use tribune_types::coordinate::{Coordinate, DIMENSIONS, DatacenterMap, NodeCoordinate};
use tribune_types::{Error, Result};

/// The latest unwritten coordinate of each node and segment.
#[derive(Default)]
pub(crate) struct Pending {
    updates: Mutex<BTreeMap<(String, String), NodeCoordinate>>,
}

impl Pending {
    fn put(&self, update: NodeCoordinate) {
        self.updates.lock().insert((update.node.clone(), update.segment.clone()), update);
    }

    /// Drains up to `batches` batches of up to `size` updates. Also returns how many excess updates
    /// were dropped.
    fn take(&self, size: usize, batches: usize) -> (Vec<Vec<NodeCoordinate>>, usize) {
        let mut all: Vec<NodeCoordinate> = std::mem::take(&mut *self.updates.lock()).into_values().collect();
        let dropped = all.len().saturating_sub(size * batches);
        all.truncate(size * batches);
        (all.chunks(size.max(1)).map(<[_]>::to_vec).collect(), dropped)
    }
}

impl Endpoint for CoordinateUpdate {
    fn serve(server: &Server, args: CoordinateUpdateRequest) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            let coordinate = args.update.coord.as_deref();
            if !coordinate.is_some_and(Coordinate::is_valid) {
                return Err(Error::new("invalid coordinate"));
            }
            if coordinate.is_some_and(|coordinate| coordinate.vec.len() != DIMENSIONS) {
                return Err(Error::new("incompatible coordinate"));
            }
            let authorizer = server.resolve(&args.token).await?;
            authorizer.check(Resource::Node, Access::Write, &args.update.node)?;
            server.inner.coordinates.put(args.update);
            Ok(())
        })
    }
}

/// Leader task: writes the pending updates once per period.
pub(crate) async fn write_updates(server: Server) {
    let config = server.config();
    let mut ticks = tokio::time::interval(config.coordinate_update_period);
    loop {
        ticks.tick().await;
        let (batches, dropped) =
            server.inner.coordinates.take(config.coordinate_batch_size, config.coordinate_max_batches);
        if dropped > 0 {
            tracing::warn!(
                target: "agent.server.coordinate",
                number_discarded = dropped,
                "Discarded coordinate updates",
            );
        }
        for batch in batches {
            if let Err(error) = server.apply(Command::CoordinateBatch(batch), "").await {
                tracing::warn!(target: "agent.server.coordinate", error = %error.message, "Batch update failed");
            }
        }
    }
}

impl Endpoint for CoordinateListDatacenters {
    const SERVED_BY: ServedBy = ServedBy::Here;

    fn serve(server: &Server, _args: DcRequest) -> BoxFuture<'_, Result<Vec<DatacenterMap>>> {
        Box::pin(async move { Ok(server.router().coordinates()) })
    }
}

impl ReadEndpoint for CoordinateListNodes {
    fn read(cx: &mut ReadContext<'_>, _args: &DcRequest) -> Result<IndexedCoordinates> {
        let (index, mut coordinates) = cx.state.coordinates(cx.watch);
        let all = cx.reads_all(Resource::Node);
        cx.filter_by_acl(&mut coordinates, all, |authorizer, row| {
            authorizer.allows(Resource::Node, Access::Read, &row.node)
        });
        Ok(IndexedCoordinates { coordinates, meta: meta_at(index) })
    }
}

impl ReadEndpoint for CoordinateNode {
    fn read(cx: &mut ReadContext<'_>, args: &NodeRequest) -> Result<IndexedCoordinates> {
        cx.authorizer.check(Resource::Node, Access::Read, &args.node)?;
        let (index, coordinates) = cx.state.node_coordinates(cx.watch, &args.node);
        if coordinates.is_empty() {
            cx.found = crate::Found::Nothing;
        }
        Ok(IndexedCoordinates { coordinates, meta: meta_at(index) })
    }

    fn is_not_found(_args: &NodeRequest, reply: &IndexedCoordinates) -> bool {
        reply.coordinates.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn latest_update_wins_and_excess_is_dropped() {
        let pending = Pending::default();
        let update = |node: &str, height: f64| NodeCoordinate {
            node: node.into(),
            segment: String::new(),
            coord: Some(Arc::new(Coordinate { height, ..Coordinate::default() })),
        };
        for name in ["a", "b", "c", "d", "e"] {
            pending.put(update(name, 1.0));
        }
        pending.put(update("a", 2.0));
        let (batches, dropped) = pending.take(2, 2);
        let names: Vec<Vec<&str>> = batches.iter().map(|b| b.iter().map(|row| row.node.as_str()).collect()).collect();
        assert_eq!((names, dropped), (vec![vec!["a", "b"], vec!["c", "d"]], 1));
        assert_eq!(batches[0][0].coord.as_ref().expect("given").height, 2.0);
        assert_eq!(pending.take(2, 2), (Vec::new(), 0));
    }
}
