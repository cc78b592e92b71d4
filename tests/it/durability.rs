//! Durability of acknowledged writes across `kill -9`, and snapshot restores.

use crate::support::*;
use base64::Engine;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

const WRITERS: usize = 4;
const ROUNDS: usize = 20;

/// Writes `w<writer>/<number>` sequentially until a write fails, and returns the last acknowledged
/// number.
fn write_until_failure(address: &str, writer: usize, first: u64, acknowledged: &AtomicU64, stop: &AtomicBool) -> u64 {
    let mut last = first;
    while !stop.load(Ordering::Relaxed) {
        let target = format!("/v1/kv/w{writer}/{:08}", last + 1);
        match request(address, "PUT", &target, &[], format!("value {}", last + 1).as_bytes()) {
            Ok(response) if response.status == 200 && response.body == b"true" => last += 1,
            _ => break,
        }
        acknowledged.fetch_add(1, Ordering::Relaxed);
    }
    last
}

fn entries(agent: &TestAgent, prefix: &str) -> BTreeMap<String, (String, u64)> {
    let response = agent.get(&format!("/v1/kv/{prefix}?recurse"));
    if response.status == 404 {
        return BTreeMap::new();
    }
    let rows = response.json();
    let decode = |row: &Value| {
        let value = row["Value"].as_str().unwrap_or_default();
        let bytes = base64::engine::general_purpose::STANDARD.decode(value).expect("base64");
        let index = row["ModifyIndex"].as_u64().expect("an index");
        (row["Key"].as_str().expect("a key").to_owned(), (String::from_utf8(bytes).expect("a string"), index))
    };
    rows.as_array().expect("a list").iter().map(decode).collect()
}

#[test]
fn acknowledged_writes_survive_twenty_kills_during_concurrent_writes() {
    let seed: u64 = std::env::var("TRIBUNE_SEED").ok().and_then(|text| text.parse().ok()).unwrap_or_else(rand::random);
    println!("seed {seed} (set TRIBUNE_SEED to repeat)");
    let mut random = StdRng::seed_from_u64(seed);
    let mut agent = server().start();
    let mut last = [0_u64; WRITERS];
    let mut highest_index = 0;
    for round in 0..ROUNDS {
        let stop = Arc::new(AtomicBool::new(false));
        let acknowledged = Arc::new(AtomicU64::new(0));
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let (address, first) = (agent.http_address(), last[writer]);
                let (acknowledged, stop) = (acknowledged.clone(), stop.clone());
                std::thread::spawn(move || write_until_failure(&address, writer, first, &acknowledged, &stop))
            })
            .collect();
        let expected = random.random_range(1..60);
        wait_until("some writes", || acknowledged.load(Ordering::Relaxed) >= expected);
        let kill_at = Instant::now() + Duration::from_micros(random.random_range(0..20_000));
        while Instant::now() < kill_at {
            std::hint::spin_loop();
        }
        agent.kill();
        stop.store(true, Ordering::Relaxed);
        for (writer, thread) in writers.into_iter().enumerate() {
            last[writer] = thread.join().expect("the writer ends");
        }
        agent.restart();
        for (writer, last) in last.iter_mut().enumerate() {
            let stored = entries(&agent, &format!("w{writer}/"));
            for number in 1..=*last {
                let value = stored.get(&format!("w{writer}/{number:08}")).map(|(value, _)| value.as_str());
                assert_eq!(value, Some(format!("value {number}").as_str()), "round {round}, seed {seed}");
            }
            let mut indexes: Vec<u64> = stored.values().map(|(_, index)| *index).collect();
            let ordered = indexes.windows(2).all(|pair| pair[0] < pair[1]);
            assert!(ordered, "the indexes of writer {writer} are not in the order of its writes, seed {seed}");
            highest_index = highest_index.max(indexes.pop().unwrap_or(0));
            // A write in flight at the kill may have been applied without an acknowledgement, so
            // continue after it.
            *last = stored.len() as u64;
        }
        let index = agent.get("/v1/kv/?keys").index();
        assert!(index >= highest_index, "the index went back from {highest_index} to {index}, seed {seed}");
        highest_index = index;
    }
}

#[test]
fn services_checks_sessions_and_locks_survive_a_kill() {
    let mut agent = server().start();
    agent.put_ok("/v1/agent/service/register", r#"{"Name":"web","Port":80,"Check":{"TTL":"1h","Status":"passing"}}"#);
    let session = agent.put_ok("/v1/session/create", r#"{"Name":"keeper","TTL":"1h"}"#).json();
    let id = session["ID"].as_str().expect("an id").to_owned();
    assert_eq!(agent.put(&format!("/v1/kv/lock?acquire={id}"), "held").text(), "true");
    agent.kill();
    agent.restart();
    wait_until("the service in the catalog", || {
        agent.get("/v1/health/service/web").json().as_array().is_some_and(|rows| rows.len() == 1)
    });
    assert!(agent.get("/v1/agent/services").json()["web"].is_object());
    assert_eq!(agent.get(&format!("/v1/session/info/{id}")).json()[0]["Name"], "keeper");
    assert_eq!(agent.get("/v1/kv/lock").json()[0]["Session"], id.as_str());
}

fn vector(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/vectors").join(name)
}

#[test]
fn recorded_consul_snapshots_restore_their_expected_contents() {
    for name in ["snapshot-acl", "snapshot-connect"] {
        let agent = server().start();
        let archive = std::fs::read(vector(&format!("{name}.snap"))).expect("the archive");
        let expected: Value =
            serde_json::from_slice(&std::fs::read(vector(&format!("{name}.expected.json"))).expect("the list"))
                .expect("JSON");
        agent.put_ok("/v1/snapshot", &archive);
        let records = expected["records"].as_array().expect("records");
        let records_of_type =
            |kind: &str| records.iter().filter(|row| row["name"] == kind).map(|row| &row["record"]).collect();
        // The leader removes the state of absent members. Everything else must match the listing.
        let all: Vec<&Value> = records_of_type("KVS");
        let keys: Vec<&Value> = all.iter().copied().filter(|key| key["Session"] == "").collect();
        assert!(!keys.is_empty());
        let stored = agent.get("/v1/kv/?recurse").json();
        for key in &keys {
            let row = stored.as_array().expect("a list").iter().find(|row| row["Key"] == key["Key"]);
            let row = row.unwrap_or_else(|| panic!("{} is missing", key["Key"]));
            for field in ["Flags", "LockIndex", "CreateIndex", "ModifyIndex"] {
                assert_eq!(row[field], key[field], "{} {field}", key["Key"]);
            }
        }
        assert!(stored.as_array().is_some_and(|stored| stored.len() <= all.len()));
        let nodes: Vec<&Value> = records_of_type("Register");
        let catalog = agent.get("/v1/catalog/nodes").text();
        let is_member =
            |name: &Value| nodes.iter().any(|row| row["Node"] == *name && row["Check"]["CheckID"] == "serfHealth");
        for node in nodes.iter().filter(|row| !is_member(&row["Node"])) {
            assert!(catalog.contains(node["Node"].as_str().expect("a name")), "{} is missing", node["Node"]);
        }
        // Other record types survive a restore and a new snapshot.
        let saved = agent.dir.join("again.snap");
        std::fs::write(&saved, agent.get("/v1/snapshot").body).expect("a file");
        let inspect = run_cli(BINARY, &["snapshot", "inspect", "-format=json", &saved.to_string_lossy()], &[], b"");
        let stats: Value = serde_json::from_slice(&inspect.stdout).expect("JSON");
        for kind in ["ACLToken", "ACLPolicy", "ConfigEntry", "PreparedQuery"] {
            let count = |kind: &str| expected["totals_by_type"][kind]["count"].as_u64().unwrap_or(0);
            // The legacy intentions, which all have one destination here, become one config entry.
            let expected_count = count(kind) + if kind == "ConfigEntry" { count("Intention") } else { 0 };
            let row = stats["Stats"].as_array().expect("stats").iter().find(|row| row["Name"] == kind);
            assert_eq!(row.and_then(|row| row["Count"].as_u64()).unwrap_or(0), expected_count, "{name}: {kind}");
        }
    }
}

#[test]
fn a_snapshot_taken_over_the_command_line_restores_while_the_agent_runs() {
    let agent = server().start();
    for number in 0..100 {
        agent.put_ok(&format!("/v1/kv/backup/{number}"), format!("{number}"));
    }
    let file = agent.dir.join("backup.snap").to_string_lossy().into_owned();
    let saved = agent.cli(&["snapshot", "save", &file]);
    assert!(saved.status.success(), "{}", stderr(&saved));
    assert!(stdout(&saved).contains("Saved and verified snapshot to index"), "{}", stdout(&saved));
    agent.delete("/v1/kv/backup/?recurse");
    agent.put_ok("/v1/kv/later", "1");
    let restored = agent.cli(&["snapshot", "restore", &file]);
    assert_eq!(stdout(&restored), "Restored snapshot\n", "{}", stderr(&restored));
    assert_eq!(entries(&agent, "backup/").len(), 100);
    assert_eq!(agent.get("/v1/kv/later").status, 404);
    agent.put_ok("/v1/kv/after", "1");
}

#[test]
fn a_restored_snapshot_survives_a_kill() {
    let mut agent = server().start();
    agent.put_ok("/v1/kv/kept", "1");
    let archive = agent.get("/v1/snapshot").body;
    agent.put_ok("/v1/kv/gone", "1");
    agent.put_ok("/v1/snapshot", &archive);
    agent.put_ok("/v1/kv/newer", "1");
    agent.kill();
    agent.restart();
    assert_eq!(agent.get("/v1/kv/kept").status, 200);
    assert_eq!(agent.get("/v1/kv/gone").status, 404);
    assert_eq!(agent.get("/v1/kv/newer").status, 200);
}

#[test]
fn corrupt_snapshot_is_rejected_without_changing_state() {
    let agent = server().start();
    agent.put_ok("/v1/kv/precious", "1");
    let archive = agent.get("/v1/snapshot").body;
    let mut flipped = archive.clone();
    let middle = flipped.len() / 2;
    flipped[middle] ^= 0xff;
    let cases: [(&str, &[u8]); 4] =
        [("empty", b""), ("no gzip", b"hello"), ("cut", &archive[..archive.len() / 2]), ("flipped", &flipped)];
    for (what, bytes) in cases {
        let response = agent.put("/v1/snapshot", bytes);
        assert_eq!(response.status, 500, "{what}: {}", response.text());
        assert!(!response.text().is_empty(), "{what}");
        assert_eq!(agent.get("/v1/kv/precious").status, 200, "{what}");
    }
}
