//! The clients on each machine. They call their local server, which forwards to the leader.

use crate::history::{History, LockHold};
use crate::platform;
use rand::RngExt;
use std::cell::RefCell;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tribune_env::rng;
use tribune_messages::requests::{KeyRequest, ReadRequest, SessionSpecificRequest};
use tribune_rpc::method::{CatalogRegister, KvsApply, KvsGet, SessionApply, SessionRenew};
use tribune_server::{Endpoint, Server};
use tribune_simulation::linearizability::{Operation, Value};
use tribune_types::{
    DirEntry, GoDuration, Index, KvOp, KvRequest, RegisterRequest, Session, SessionOp, SessionRequest,
};

/// Prefix of the keys that serve as registers.
pub const REGISTERS: &str = "register/";
pub const SESSION_TTL: Duration = Duration::from_secs(2);

const LOCK_KEY: &str = "lock";
/// The sessions belong to a node without health checks, so only their TTL ends them.
const SESSION_NODE: &str = "client";
const CALL_TIMEOUT: Duration = Duration::from_secs(4);

/// Calls a method. `None` means that the outcome is unknown.
async fn call<M: Endpoint>(server: &Server, args: M::Args) -> Option<M::Reply> {
    timeout(CALL_TIMEOUT, server.call::<M>(args)).await.ok()?.ok()
}

async fn sleep_up_to(millis: u64) {
    sleep(Duration::from_millis(rng().random_range(0..millis))).await;
}

/// Returns the register and the value that an entry under [`REGISTERS`] holds.
pub fn parse_register(entry: &DirEntry) -> (u32, u64) {
    let key = entry.key.strip_prefix(REGISTERS).and_then(|key| key.parse().ok());
    (key.expect("the key of a register"), entry.flags)
}

/// Reads, writes, deletes and compare-and-swaps registers until the future is dropped.
pub async fn use_registers(server: &Server, history: &RefCell<History>) {
    loop {
        sleep_up_to(1500).await;
        let key = history.borrow_mut().next_key();
        let value = history.borrow_mut().next_value();
        match rng().random_range(0..10) {
            0..3 => drop(read(server, history, key).await),
            3..7 => write(server, history, key, Operation::Write(Some(value)), 0).await,
            7 => write(server, history, key, Operation::Write(None), 0).await,
            _ => {
                // Values are unique, so comparing the modify index is the same as comparing the
                // value.
                let Some((expected, index)) = read(server, history, key).await else { continue };
                write(server, history, key, Operation::Swap { expected, new: value, done: false }, index).await;
            }
        }
    }
}

/// Reads a register under the leader's lease or with a quorum round; both must be linearizable.
/// Returns its value and modify index.
async fn read(server: &Server, history: &RefCell<History>, key: u32) -> Option<(Value, Index)> {
    let mut request = KeyRequest { key: format!("{REGISTERS}{key}"), ..KeyRequest::default() };
    request.options_mut().require_consistent = rng().random();
    let number = history.borrow_mut().call(key, Operation::Read(None));
    let reply = call::<KvsGet>(server, request).await?;
    let entry = reply.entries.iter().flatten().next();
    let value = entry.map(|entry| parse_register(entry).1);
    history.borrow_mut().respond_to_read(number, value, reply.meta.index);
    Some((value, entry.map_or(0, |entry| entry.modify_index)))
}

async fn write(server: &Server, history: &RefCell<History>, key: u32, mut operation: Operation, modify_index: Index) {
    let (op, flags) = match operation {
        Operation::Write(Some(value)) => (KvOp::Set, value),
        Operation::Write(None) => (KvOp::Delete, 0),
        Operation::Swap { new, .. } => (KvOp::Cas, new),
        Operation::Read(_) => unreachable!("not a write"),
    };
    let dir_ent = DirEntry { key: format!("{REGISTERS}{key}"), flags, modify_index, ..DirEntry::default() };
    let number = history.borrow_mut().call(key, operation);
    let Some(applied) = call::<KvsApply>(server, KvRequest { op, dir_ent, ..KvRequest::default() }).await else {
        return;
    };
    if let Operation::Swap { done, .. } = &mut operation {
        *done = applied;
    }
    history.borrow_mut().respond(number, operation);
}

/// Writes a key that is not a register, and returns whether the write was acknowledged.
pub async fn probe(server: &Server) -> bool {
    let dir_ent = DirEntry { key: "probe".into(), ..DirEntry::default() };
    call::<KvsApply>(server, KvRequest { op: KvOp::Set, dir_ent, ..KvRequest::default() }).await.is_some()
}

/// Competes for one lock until the future is dropped.
pub async fn use_lock(server: &Server, history: &RefCell<History>) {
    loop {
        sleep_up_to(8000).await;
        hold_lock_once(server, history).await;
    }
}

/// Acquires the lock, renews the session a few times, and then releases the lock or lets the
/// session expire. Returns `None` at the first failure.
async fn hold_lock_once(server: &Server, history: &RefCell<History>) -> Option<()> {
    let node = RegisterRequest { node: SESSION_NODE.into(), address: "192.0.2.250".into(), ..Default::default() };
    call::<CatalogRegister>(server, node).await?;
    let session = Session {
        node: SESSION_NODE.into(),
        ttl: GoDuration::from(SESSION_TTL).to_string(),
        lock_delay: GoDuration::default(),
        ..Session::default()
    };
    let created = platform::elapsed();
    let create = SessionRequest { op: SessionOp::Create, session, ..SessionRequest::default() };
    let session = call::<SessionApply>(server, create).await?;
    let lock = |op| {
        let dir_ent = DirEntry { key: LOCK_KEY.into(), session: session.clone(), ..DirEntry::default() };
        call::<KvsApply>(server, KvRequest { op, dir_ent, ..KvRequest::default() })
    };
    let requested = platform::elapsed();
    lock(KvOp::Lock).await.filter(|acquired| *acquired)?;
    let mut expires = created + SESSION_TTL;
    let hold = LockHold { session: session.clone(), requested, acquired: platform::elapsed(), ended: expires };
    let hold = history.borrow_mut().hold_lock(hold);
    for _ in 0..rng().random_range(0..4) {
        sleep(SESSION_TTL / 2).await;
        let sent = platform::elapsed();
        let renew = SessionSpecificRequest { session_id: session.clone(), ..SessionSpecificRequest::default() };
        call::<SessionRenew>(server, renew).await.filter(|reply| !reply.sessions.is_empty())?;
        expires = sent + SESSION_TTL;
        history.borrow_mut().set_lock_end(hold, expires);
    }
    if rng().random_bool(0.7) {
        history.borrow_mut().set_lock_end(hold, expires.min(platform::elapsed()));
        lock(KvOp::Unlock).await?;
    }
    Some(())
}
