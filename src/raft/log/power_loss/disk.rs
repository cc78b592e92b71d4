//! A model of a disk with a volatile cache, layered over a real temporary directory.
//!
//! Each sync call below that directory records an [`Image`]: the durable and the current state of
//! every file and directory, just before the call takes effect. A crash state is an arbitrary mix
//! of the two, within what POSIX guarantees:
//!
//! - Each sector or page of a file is as it was at any observation since the file's last sync, and
//!   the file's length is independent of its contents (missing data reads as zeros).
//! - Each directory entry that was created, renamed or removed since the directory's last sync is
//!   either old or new. A rename is atomic, and syncing a file does not make its name durable.
//!
//! sled's own syncs are not intercepted, and its `sync_file_range` has no effect, as on a disk with
//! a write cache. Only one of them is modelled: sled syncs `db` and a new `snap.*` file before it
//! gives that file its name.

use parking_lot::Mutex;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::Read;
use std::os::fd::AsRawFd;
use std::os::unix::fs::MetadataExt;
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use tempfile::TempDir;

/// Unsynced versions that are stored for each file.
const MAX_VERSIONS: usize = 4;
const ROOT: NodeId = 0;

static RECORDERS: Mutex<Vec<(PathBuf, Weak<Mutex<Recorder>>)>> = Mutex::new(Vec::new());

type NodeId = usize;
type Names = BTreeMap<String, NodeId>;

#[derive(Clone)]
enum Node {
    /// The durable contents first, the current contents last.
    File(Vec<Arc<Vec<u8>>>),
    Dir {
        durable: Names,
        current: Names,
    },
}

impl Node {
    fn sync(&mut self) {
        match self {
            Node::File(versions) => drop(versions.drain(..versions.len() - 1)),
            Node::Dir { durable, current } => durable.clone_from(current),
        }
    }
}

/// The fate of unsynced changes in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Crash {
    /// `kill -9`: all of them are visible, and still not durable.
    Kill,
    /// All of them are lost.
    LoseAll,
    /// The changes to the file that is being synced are lost, and all others survive.
    LoseTarget,
    /// A random part of them survives.
    Reorder,
}

/// The state of a disk at one moment.
#[derive(Clone)]
pub(super) struct Image {
    nodes: Vec<Node>,
    /// The file or directory that is about to be synced.
    target: Option<NodeId>,
    /// Source location of the sync call.
    pub site: String,
}

struct Recorder {
    root: PathBuf,
    nodes: Vec<Node>,
    /// The open file prevents the reuse of the inode number.
    inodes: BTreeMap<u64, (NodeId, File)>,
    /// `None` when sync calls are only skipped.
    images: Option<Vec<Image>>,
}

/// Records a sync call on a [`Disk`]. Returns false for any other file, which must really be
/// synced.
pub(in crate::log) fn intercept(file: &File, caller: &Location<'_>) -> bool {
    let Ok(path) = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())) else { return false };
    let found = RECORDERS.lock().iter().filter(|(root, _)| path.starts_with(root)).find_map(|(_, disk)| disk.upgrade());
    let Some(recorder) = found else { return false };
    let mut recorder = recorder.lock();
    let site = format!("{}:{}", caller.file(), caller.line());
    let is_skipped =
        std::env::var("TRIBUNE_SKIP_SYNC").is_ok_and(|sites| sites.split(',').any(|end| site.ends_with(end)));
    if recorder.images.is_none() || is_skipped {
        return true;
    }
    recorder.scan();
    let target = recorder.inodes.get(&file.metadata().unwrap().ino()).map(|(id, _)| *id);
    let image = Image { nodes: recorder.nodes.clone(), target, site };
    recorder.images.get_or_insert_default().push(image);
    if let Some(target) = target {
        recorder.nodes[target].sync();
    }
    true
}

impl Recorder {
    /// Updates the current state of all nodes.
    fn scan(&mut self) {
        let mut seen = BTreeSet::new();
        self.scan_path(&self.root.clone(), &mut seen);
        for (id, node) in self.nodes.iter_mut().enumerate() {
            if let (Node::Dir { current, .. }, false) = (node, seen.contains(&id)) {
                current.clear();
            }
        }
    }

    /// Returns `None` if another thread has just removed or renamed `path`.
    fn scan_path(&mut self, path: &Path, seen: &mut BTreeSet<NodeId>) -> Option<NodeId> {
        let file = File::open(path).ok()?;
        let metadata = file.metadata().unwrap();
        let (id, _) = *self.inodes.entry(metadata.ino()).or_insert_with(|| {
            self.nodes.push(match metadata.is_dir() {
                true => Node::Dir { durable: Names::new(), current: Names::new() },
                false => Node::File(vec![Arc::default()]),
            });
            (self.nodes.len() - 1, file.try_clone().unwrap())
        });
        seen.insert(id);
        if let Node::File(versions) = &mut self.nodes[id] {
            let mut contents = Vec::new();
            // The contents of the reserve are never read.
            if !path.ends_with("reserve") {
                (&file).read_to_end(&mut contents).unwrap();
            }
            if **versions.last().unwrap() != contents {
                versions.push(Arc::new(contents));
            }
            if versions.len() > MAX_VERSIONS {
                versions.remove(1);
            }
            return Some(id);
        }
        let first_new_node = self.nodes.len();
        let mut names = Names::new();
        for entry in fs::read_dir(path).ok()?.flatten() {
            if let Some(child) = self.scan_path(&entry.path(), seen) {
                names.insert(entry.file_name().into_string().unwrap(), child);
            }
        }
        for (name, child) in &names {
            if name.starts_with("snap.") && *child >= first_new_node {
                [child].into_iter().chain(names.get("db")).for_each(|id| self.nodes[*id].sync());
            }
        }
        if let Node::Dir { current, .. } = &mut self.nodes[id] {
            *current = names;
        }
        Some(id)
    }
}

/// A temporary directory whose sync calls are intercepted.
pub(super) struct Disk {
    recorder: Arc<Mutex<Recorder>>,
    root: PathBuf,
    _dir: TempDir,
}

impl Disk {
    /// Returns an empty disk that records its sync calls.
    pub fn new() -> Disk {
        let disk = Disk::unrecorded();
        disk.record();
        disk
    }

    fn unrecorded() -> Disk {
        // Durability is modelled, so a tmpfs saves the time of sled's own syncs. Containers often
        // have a tiny one.
        let shm = Path::new("/dev/shm");
        let has_space = crate::log::disk::free_space(shm).is_some_and(|free| free > 1 << 30);
        let dir =
            has_space.then(|| tempfile::tempdir_in(shm).ok()).flatten().unwrap_or_else(|| tempfile::tempdir().unwrap());
        let root = dir.path().canonicalize().unwrap();
        let recorder = Recorder { root: root.clone(), nodes: Vec::new(), inodes: BTreeMap::new(), images: None };
        let recorder = Arc::new(Mutex::new(recorder));
        let mut recorders = RECORDERS.lock();
        recorders.retain(|(_, recorder)| recorder.strong_count() > 0);
        recorders.push((root.clone(), Arc::downgrade(&recorder)));
        Disk { recorder, root, _dir: dir }
    }

    /// Starts to record sync calls.
    pub fn record(&self) {
        let mut recorder = self.recorder.lock();
        recorder.images = Some(Vec::new());
        if recorder.nodes.is_empty() {
            recorder.scan();
            recorder.nodes.iter_mut().for_each(Node::sync);
        }
    }

    /// Returns the directory.
    pub fn path(&self) -> &Path {
        &self.root
    }

    /// Returns the images of the sync calls since the last call.
    pub fn take_images(&self) -> Vec<Image> {
        self.recorder.lock().images.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Returns an image of this moment.
    pub fn image(&self) -> Image {
        let mut recorder = self.recorder.lock();
        recorder.scan();
        Image { nodes: recorder.nodes.clone(), target: None, site: "the return".into() }
    }
}

impl Image {
    /// Returns a new disk with what a crash at this moment leaves behind.
    pub fn crash(&self, crash: Crash, rng: &mut StdRng) -> Disk {
        let disk = Disk::unrecorded();
        let mut recorder = disk.recorder.lock();
        if crash == Crash::Kill {
            recorder.nodes.clone_from(&self.nodes);
        }
        self.restore(ROOT, disk.path(), crash, rng, &mut recorder);
        drop(recorder);
        disk
    }

    fn restore(&self, id: NodeId, path: &Path, crash: Crash, rng: &mut StdRng, recorder: &mut Recorder) {
        let survives = match crash {
            Crash::Kill => Some(true),
            Crash::LoseAll => Some(false),
            Crash::LoseTarget => Some(self.target != Some(id)),
            Crash::Reorder if self.target == Some(id) => None,
            Crash::Reorder => *[Some(true), Some(false), None].choose(rng).unwrap(),
        };
        match &self.nodes[id] {
            Node::File(versions) => match survives {
                Some(true) => fs::write(path, &**versions.last().unwrap()).unwrap(),
                None if versions.len() > 1 => fs::write(path, mix_contents(versions, rng)).unwrap(),
                _ => fs::write(path, &**versions[0]).unwrap(),
            },
            Node::Dir { durable, current } => {
                fs::create_dir_all(path).unwrap();
                let names = match survives {
                    Some(true) => current.clone(),
                    Some(false) => durable.clone(),
                    None => mix_names(durable, current, rng),
                };
                for (name, child) in names {
                    self.restore(child, &path.join(name), crash, rng, recorder);
                }
            }
        }
        if crash == Crash::Kill {
            let file = File::open(path).unwrap();
            recorder.inodes.insert(file.metadata().unwrap().ino(), (id, file));
        }
    }
}

fn mix_contents(versions: &[Arc<Vec<u8>>], rng: &mut StdRng) -> Vec<u8> {
    let current = versions.last().unwrap();
    let (old, new) = (versions[0].len(), current.len());
    let between = (rng.random_range(old.min(new)..=old.max(new)) / 512 * 512).max(old.min(new));
    let length = *[old, new, new, between].choose(rng).unwrap();
    let unit = *[512, 512, 4096, 64 << 10].choose(rng).unwrap();
    // A low loss rate reaches the states in which a long write is complete except for one hole.
    let loss = *[0.5, 0.5, 0.1, 0.005].choose(rng).unwrap();
    let mut mixed = vec![0; length];
    for (number, part) in mixed.chunks_mut(unit).enumerate() {
        let start = number * unit;
        let lost = start >= new || rng.random_bool(loss);
        let version = if lost { versions[..versions.len() - 1].choose(rng).unwrap() } else { current };
        let source = version.get(start..).unwrap_or_default();
        let count = part.len().min(source.len());
        part[..count].copy_from_slice(&source[..count]);
    }
    mixed
}

fn mix_names(durable: &Names, current: &Names, rng: &mut StdRng) -> Names {
    let mut names = durable.clone();
    let ids: BTreeSet<NodeId> = durable.values().chain(current.values()).copied().collect();
    for id in ids {
        let new_name = current.iter().find(|(_, node)| **node == id).map(|(name, _)| name);
        // A file that was replaced by a rename disappears only together with that rename.
        let replaced =
            new_name.is_none() && durable.iter().any(|(name, node)| *node == id && current.contains_key(name));
        if !replaced && rng.random() {
            names.retain(|_, node| *node != id);
            names.extend(new_name.map(|name| (name.clone(), id)));
        }
    }
    names
}
