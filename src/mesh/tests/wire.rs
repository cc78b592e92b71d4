//! Tests for the wire encoding of entries.

use super::entry;
use crate::wire::*;
use crate::{ConfigEntry, Kind};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::fmt::Debug;
use std::sync::Arc;
use tribune_codec::msgpack;
use tribune_types::QueryMeta;

fn entries() -> Vec<Arc<ConfigEntry>> {
    let proxies = json!({"Kind": "proxy-defaults", "Config": {"a": {"c": [null, 1.5, "x"]}, "big": 3_000_000_000_u64}});
    let splits = json!({"Kind": "service-splitter", "Name": "web", "Splits": [{"Weight": 0.5, "Service": "a"}, {"Weight": 99.5}]});
    let resolver = json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": "15s", "Failover": {"*": {"Datacenters": ["dc2"]}}});
    [proxies, splits, resolver].map(|body| Arc::new(entry(body))).to_vec()
}

fn assert_round_trip<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T) {
    let bytes = msgpack::to_vec(value).unwrap();
    assert_eq!(msgpack::from_slice::<T>(&bytes).unwrap(), *value);
}

#[test]
fn messages_round_trip() {
    let meta = QueryMeta { index: 9, known_leader: true, ..QueryMeta::default() };
    for entry in entries() {
        let request = ConfigEntryRequest::new(ConfigEntryOp::UpsertCas, ConfigEntry::clone(&entry));
        assert_round_trip(&ConfigEntryRequest { datacenter: "dc1".into(), token: "t".into(), ..request });
        let kind = entry.kind().name().to_owned();
        assert_round_trip(&ConfigEntryResponse { entry: Some(entry.clone()), meta: meta.clone() });
        assert_round_trip(&IndexedConfigEntries { kind, entries: vec![entry], meta: meta.clone() });
    }
    assert_round_trip(&ConfigEntryResponse { entry: None, meta: meta.clone() });
    assert_round_trip(&IndexedGenericConfigEntries { entries: entries(), meta: meta.clone() });
    assert_round_trip(&IndexedConfigEntries { kind: String::new(), entries: entries(), meta: meta.clone() });
    assert_round_trip(&ServiceConfigResponse { meta, ..ServiceConfigResponse::default() });
}

#[test]
fn malformed_messages_are_rejected() {
    let good = msgpack::to_vec(&ConfigEntryRequest::new(ConfigEntryOp::Upsert, Kind::ServiceDefaults.empty())).unwrap();
    for length in 0..good.len() {
        assert!(msgpack::from_slice::<ConfigEntryRequest>(&good[..length]).is_err());
    }
    let unknown = msgpack::to_vec(&tribune_types::Blob::from(msgpack::to_vec("nothing").unwrap())).unwrap();
    assert!(msgpack::from_slice::<ConfigEntryRequest>(&unknown).is_err());
    assert!(msgpack::from_slice::<IndexedGenericConfigEntries>(&unknown).is_err());
}
