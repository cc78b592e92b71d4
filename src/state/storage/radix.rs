//! A persistent radix tree, ordered by key bytes, with O(1) clones and copy-on-write updates.
//!
//! Entries contain their key, so a leaf is just the entry in its parent's edge list, with no node
//! and no copy of the key. A clone shares all nodes. The first change after a clone copies the
//! nodes on its path; later changes find them unshared and edit them in place. A batch of writes
//! therefore copies each touched node once. No operation recurses, so malicious keys cannot
//! overflow the stack.

use smallvec::SmallVec;
use std::sync::Arc;

/// A tree entry: cheap to clone, and able to return its key.
pub trait Entry: Clone {
    /// Returns the key, which must never change.
    fn key(&self) -> &[u8];
}

/// An entry for rows that do not hold their key.
#[derive(Clone, Debug)]
pub struct Slot<T> {
    key: Arc<[u8]>,
    /// The row.
    pub value: T,
}

impl<T> Slot<T> {
    /// Pairs a row with its key.
    pub fn new(key: &[u8], value: T) -> Self {
        Slot { key: key.into(), value }
    }
}

impl<T: Clone> Entry for Slot<T> {
    fn key(&self) -> &[u8] {
        &self.key
    }
}

/// A persistent radix tree of entries.
#[derive(Clone)]
pub struct Tree<E> {
    root: Option<Edge<E>>,
    len: usize,
}

/// A link to a child. `label` is the key byte that follows the parent's prefix (unused at the
/// root).
#[derive(Clone)]
enum Edge<E> {
    Leaf { label: u8, entry: E },
    Inner { label: u8, node: Arc<Inner<E>> },
}

/// An inner node. It has at least two edges, or one edge and an entry whose key ends at this node.
#[derive(Clone)]
struct Inner<E> {
    prefix: SmallVec<[u8; 16]>,
    terminal: Option<E>,
    edges: Vec<Edge<E>>,
}

impl<E> Edge<E> {
    fn label(&self) -> u8 {
        match self {
            Edge::Leaf { label, .. } | Edge::Inner { label, .. } => *label,
        }
    }
}

impl<E> Drop for Inner<E> {
    /// Dropping a deep tree must not recurse.
    fn drop(&mut self) {
        if !self.edges.iter().any(|edge| matches!(edge, Edge::Inner { .. })) {
            return;
        }
        let mut pending = std::mem::take(&mut self.edges);
        while let Some(edge) = pending.pop() {
            if let Edge::Inner { node, .. } = edge
                && let Some(mut node) = Arc::into_inner(node)
            {
                pending.append(&mut node.edges);
            }
        }
    }
}

impl<E: Entry> Inner<E> {
    fn find(&self, label: u8) -> Result<usize, usize> {
        self.edges.binary_search_by_key(&label, Edge::label)
    }

    fn add(&mut self, edge: Edge<E>) {
        if self.edges.len() == self.edges.capacity() {
            // Grow by a quarter instead of doubling: most nodes stay small.
            self.edges.reserve_exact(1 + self.edges.len() / 4);
        }
        let at = self.find(edge.label()).expect_err("labels are unique in a node");
        self.edges.insert(at, edge);
    }

    /// Puts an entry below this node; `depth` is the length of the key up to the end of this node's
    /// prefix.
    fn attach(&mut self, depth: usize, entry: E) {
        match entry.key().get(depth).copied() {
            None => self.terminal = Some(entry),
            Some(label) => self.add(Edge::Leaf { label, entry }),
        }
    }
}

fn common_prefix_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

impl<E> Default for Tree<E> {
    fn default() -> Self {
        Tree { root: None, len: 0 }
    }
}

impl<E: Entry> Tree<E> {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Returns whether the tree has no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the entry for a key.
    pub fn get(&self, key: &[u8]) -> Option<&E> {
        let mut edge = self.root.as_ref()?;
        let mut depth = 0;
        loop {
            match edge {
                Edge::Leaf { entry, .. } => return (entry.key() == key).then_some(entry),
                Edge::Inner { node, .. } => {
                    let rest = key[depth..].strip_prefix(&node.prefix[..])?;
                    let Some((label, _)) = rest.split_first() else { return node.terminal.as_ref() };
                    edge = &node.edges[node.find(*label).ok()?];
                    depth = key.len() - rest.len() + 1;
                }
            }
        }
    }

    /// Returns the entry with the longest key that is a prefix of `key`.
    pub fn longest_prefix(&self, key: &[u8]) -> Option<&E> {
        let (mut edge, mut depth, mut best) = (self.root.as_ref()?, 0, None);
        loop {
            match edge {
                Edge::Leaf { entry, .. } => return if key.starts_with(entry.key()) { Some(entry) } else { best },
                Edge::Inner { node, .. } => {
                    let Some(rest) = key[depth..].strip_prefix(&node.prefix[..]) else { return best };
                    best = node.terminal.as_ref().or(best);
                    let Some((label, _)) = rest.split_first() else { return best };
                    let Ok(at) = node.find(*label) else { return best };
                    edge = &node.edges[at];
                    depth = key.len() - rest.len() + 1;
                }
            }
        }
    }

    /// Returns the length of the longest prefix that `key` shares with any key in the tree.
    pub fn shared_with(&self, key: &[u8]) -> usize {
        let Some(mut edge) = self.root.as_ref() else { return 0 };
        let mut depth = 0;
        loop {
            match edge {
                Edge::Leaf { entry, .. } => return common_prefix_len(entry.key(), key),
                Edge::Inner { node, .. } => {
                    let shared = common_prefix_len(&node.prefix, &key[depth..]);
                    depth += shared;
                    let below = key.get(depth).filter(|_| shared == node.prefix.len());
                    let Some(at) = below.and_then(|label| node.find(*label).ok()) else { return depth };
                    edge = &node.edges[at];
                    depth += 1;
                }
            }
        }
    }

    /// Returns whether the key has an entry.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.get(key).is_some()
    }

    /// Stores an entry under its key and returns the one it replaces.
    pub fn insert(&mut self, entry: E) -> Option<E> {
        let Some(mut edge) = self.root.as_mut() else {
            self.root = Some(Edge::Leaf { label: 0, entry });
            self.len = 1;
            return None;
        };
        let mut depth = 0;
        loop {
            match edge {
                Edge::Leaf { label, entry: old } => {
                    if old.key() == entry.key() {
                        return Some(std::mem::replace(old, entry));
                    }
                    let shared = common_prefix_len(&old.key()[depth..], &entry.key()[depth..]);
                    let prefix = SmallVec::from_slice(&entry.key()[depth..depth + shared]);
                    let mut node = Inner { prefix, terminal: None, edges: Vec::with_capacity(2) };
                    node.attach(depth + shared, old.clone());
                    node.attach(depth + shared, entry);
                    *edge = Edge::Inner { label: *label, node: Arc::new(node) };
                    break;
                }
                Edge::Inner { node, .. } => {
                    let node = Arc::make_mut(node);
                    let shared = common_prefix_len(&node.prefix, &entry.key()[depth..]);
                    depth += shared;
                    if shared < node.prefix.len() {
                        let mut below = Inner {
                            prefix: SmallVec::from_slice(&node.prefix[shared + 1..]),
                            terminal: None,
                            edges: std::mem::take(&mut node.edges),
                        };
                        below.terminal = node.terminal.take();
                        let label = node.prefix[shared];
                        node.prefix.truncate(shared);
                        node.edges.reserve_exact(2);
                        node.add(Edge::Inner { label, node: Arc::new(below) });
                        node.attach(depth, entry);
                        break;
                    }
                    let Some(&label) = entry.key().get(depth) else {
                        let old = node.terminal.replace(entry);
                        self.len += usize::from(old.is_none());
                        return old;
                    };
                    match node.find(label) {
                        Ok(at) => edge = &mut node.edges[at],
                        Err(_) => {
                            node.add(Edge::Leaf { label, entry });
                            break;
                        }
                    }
                    depth += 1;
                }
            }
        }
        self.len += 1;
        None
    }

    /// Removes the entry under a key.
    pub fn remove(&mut self, key: &[u8]) -> Option<E> {
        if !self.contains(key) {
            return None;
        }
        self.len -= 1;
        if let Some(Edge::Leaf { .. }) = &self.root {
            return match self.root.take() {
                Some(Edge::Leaf { entry, .. }) => Some(entry),
                _ => unreachable!("just seen a leaf"),
            };
        }
        let mut edge = self.root.as_mut().expect("it contains the key");
        let mut depth = 0;
        loop {
            let Edge::Inner { node, .. } = edge else { unreachable!("leaves are taken from their parent") };
            let inner = Arc::make_mut(node);
            depth += inner.prefix.len();
            let removed = match key.get(depth) {
                None => inner.terminal.take(),
                Some(&label) => {
                    let at = inner.find(label).expect("it contains the key");
                    if let Edge::Inner { .. } = &inner.edges[at] {
                        depth += 1;
                        let Edge::Inner { node, .. } = edge else { unreachable!("just matched") };
                        edge = &mut Arc::get_mut(node).expect("made unique above").edges[at];
                        continue;
                    }
                    match inner.edges.remove(at) {
                        Edge::Leaf { entry, .. } => Some(entry),
                        Edge::Inner { .. } => unreachable!("just seen a leaf"),
                    }
                }
            };
            collapse(edge);
            return removed;
        }
    }

    /// Removes every entry whose key starts with `prefix` and returns them as a tree of their own.
    pub fn remove_prefix(&mut self, prefix: &[u8]) -> Tree<E> {
        let taken = self.detach(prefix);
        let mut taken = Tree { root: taken, len: 0 };
        taken.len = taken.iter().count();
        self.len -= taken.len;
        taken
    }

    fn detach(&mut self, prefix: &[u8]) -> Option<Edge<E>> {
        let first = self.iter_prefix(prefix).next()?.clone();
        let whole = match self.root.as_ref()? {
            Edge::Leaf { .. } => true,
            Edge::Inner { node, .. } => prefix.len() <= node.prefix.len(),
        };
        if whole {
            return self.root.take();
        }
        let key = first.key();
        let mut edge = self.root.as_mut()?;
        let mut depth = 0;
        loop {
            let Edge::Inner { node, .. } = edge else { unreachable!("leaves are taken from their parent") };
            let inner = Arc::make_mut(node);
            depth += inner.prefix.len();
            // The prefix extends past this node, so the subtree is below one of its edges.
            let at = inner.find(key[depth]).expect("an entry with the prefix is below");
            let ends_below = match &inner.edges[at] {
                Edge::Leaf { .. } => true,
                Edge::Inner { node, .. } => prefix.len() <= depth + 1 + node.prefix.len(),
            };
            if ends_below {
                // Entries hold their full keys, so the detached subtree only needs its root prefix
                // adjusted.
                let taken = inner.edges.remove(at);
                collapse(edge);
                return Some(rooted(taken, &key[..depth + 1]));
            }
            depth += 1;
            let Edge::Inner { node, .. } = edge else { unreachable!("just matched") };
            edge = &mut Arc::get_mut(node).expect("made unique above").edges[at];
        }
    }

    /// Iterates over all entries in key order.
    pub fn iter(&self) -> Iter<'_, E> {
        Iter::new(self.root.as_ref())
    }

    /// Iterates over the entries whose key starts with `prefix`, in key order.
    pub fn iter_prefix(&self, prefix: &[u8]) -> Iter<'_, E> {
        let mut edge = self.root.as_ref();
        let mut rest = prefix;
        while let Some(current) = edge {
            match current {
                Edge::Leaf { entry, .. } => {
                    edge = edge.filter(|_| entry.key().starts_with(prefix));
                    break;
                }
                Edge::Inner { node, .. } => {
                    if rest.len() <= node.prefix.len() {
                        edge = edge.filter(|_| node.prefix.starts_with(rest));
                        break;
                    }
                    edge = match rest.strip_prefix(&node.prefix[..]).and_then(<[u8]>::split_first) {
                        Some((label, below)) => {
                            rest = below;
                            // With nothing left every entry below the label matches.
                            node.find(*label).ok().map(|at| &node.edges[at])
                        }
                        None => None,
                    };
                    if rest.is_empty() {
                        break;
                    }
                }
            }
        }
        Iter::new(edge)
    }
}

/// Collapses a node that is left with a single entry or edge after a removal.
fn collapse<E: Entry>(edge: &mut Edge<E>) {
    let Edge::Inner { label, node } = edge else { return };
    let label = *label;
    let inner = Arc::get_mut(node).expect("changed, so unshared");
    let replacement = match (inner.terminal.take(), inner.edges.len()) {
        (Some(entry), 0) => Edge::Leaf { label, entry },
        (None, 1) => match inner.edges.pop().expect("one edge") {
            Edge::Leaf { entry, .. } => Edge::Leaf { label, entry },
            Edge::Inner { label: below, mut node } => {
                let prefix = [&inner.prefix[..], &[below], &node.prefix[..]].concat();
                Arc::make_mut(&mut node).prefix = SmallVec::from_vec(prefix);
                Edge::Inner { label, node }
            }
        },
        (terminal, _) => {
            inner.terminal = terminal;
            return;
        }
    };
    *edge = replacement;
}

/// Turns a detached subtree into a root by prepending `path` to its prefix.
fn rooted<E: Entry>(edge: Edge<E>, path: &[u8]) -> Edge<E> {
    match edge {
        Edge::Leaf { entry, .. } => Edge::Leaf { label: 0, entry },
        Edge::Inner { mut node, .. } => {
            let prefix = [path, &node.prefix[..]].concat();
            Arc::make_mut(&mut node).prefix = SmallVec::from_vec(prefix);
            Edge::Inner { label: 0, node }
        }
    }
}

/// Iterator over entries in key order.
pub struct Iter<'a, E> {
    next: Option<&'a Edge<E>>,
    stack: Vec<std::slice::Iter<'a, Edge<E>>>,
}

impl<'a, E> Iter<'a, E> {
    fn new(start: Option<&'a Edge<E>>) -> Self {
        Iter { next: start, stack: Vec::new() }
    }
}

impl<'a, E> Iterator for Iter<'a, E> {
    type Item = &'a E;

    fn next(&mut self) -> Option<&'a E> {
        loop {
            let edge = match self.next.take() {
                Some(edge) => edge,
                None => match self.stack.last_mut()?.next() {
                    Some(edge) => edge,
                    None => {
                        self.stack.pop();
                        continue;
                    }
                },
            };
            match edge {
                Edge::Leaf { entry, .. } => return Some(entry),
                Edge::Inner { node, .. } => {
                    self.stack.push(node.edges.iter());
                    if let Some(entry) = &node.terminal {
                        return Some(entry);
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    type Bytes = Vec<u8>;

    #[derive(Clone, Debug)]
    enum Step {
        Insert(Bytes, u32),
        Remove(Bytes),
        RemovePrefix(Bytes),
        Snapshot,
    }

    fn keys() -> impl Strategy<Value = Bytes> {
        prop_oneof![
            prop::collection::vec(prop::sample::select(&b"ab/\0"[..]), 0..8),
            prop::collection::vec(any::<u8>(), 0..40),
            Just(b"service/app/config/a-rather-long-shared-prefix".to_vec()),
            Just(b"service/app/config/a-rather-long-shared-prefix/and-more".to_vec()),
        ]
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            6 => (keys(), any::<u32>()).prop_map(|(key, value)| Step::Insert(key, value)),
            3 => keys().prop_map(Step::Remove),
            1 => keys().prop_map(|mut key| { key.truncate(3); Step::RemovePrefix(key) }),
            1 => Just(Step::Snapshot),
        ];
        prop::collection::vec(step, 0..120)
    }

    fn rows<'a>(entries: impl Iterator<Item = &'a Slot<u32>>) -> Vec<(Bytes, u32)> {
        entries.map(|slot| (slot.key().to_vec(), slot.value)).collect()
    }

    fn same(tree: &Tree<Slot<u32>>, model: &BTreeMap<Bytes, u32>) {
        let expected: Vec<_> = model.iter().map(|(key, value)| (key.clone(), *value)).collect();
        assert_eq!(rows(tree.iter()), expected);
        assert_eq!(tree.len(), model.len());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]

        #[test]
        fn matches_btree_map_and_clones_are_immutable(steps in steps(), probes in prop::collection::vec(keys(), 8)) {
            let mut tree = Tree::default();
            let mut model = BTreeMap::new();
            let mut versions = Vec::new();
            for step in steps {
                match step {
                    Step::Insert(key, value) => {
                        let old = tree.insert(Slot::new(&key, value)).map(|slot| slot.value);
                        prop_assert_eq!(old, model.insert(key, value));
                    }
                    Step::Remove(key) => {
                        prop_assert_eq!(tree.remove(&key).map(|slot| slot.value), model.remove(&key));
                    }
                    Step::RemovePrefix(prefix) => {
                        let taken = tree.remove_prefix(&prefix);
                        let (gone, kept) = model.into_iter().partition(|(key, _)| key.starts_with(&prefix));
                        model = kept;
                        same(&taken, &gone);
                        for key in gone.keys() {
                            prop_assert!(taken.contains(key));
                        }
                    }
                    Step::Snapshot => versions.push((tree.clone(), model.clone())),
                }
            }
            versions.push((tree, model));
            for (tree, model) in &versions {
                same(tree, model);
                for probe in &probes {
                    prop_assert_eq!(tree.get(probe).map(|slot| slot.value), model.get(probe).copied());
                    let expected: Vec<_> = model.iter().filter(|(key, _)| key.starts_with(probe))
                        .map(|(key, value)| (key.clone(), *value)).collect();
                    prop_assert_eq!(rows(tree.iter_prefix(probe)), expected);
                    let shared = model.keys().map(|key| common_prefix_len(key, probe)).max().unwrap_or(0);
                    prop_assert_eq!(tree.shared_with(probe), shared);
                    let expected = model.iter().rfind(|(key, _)| probe.starts_with(key)).map(|(_, value)| *value);
                    prop_assert_eq!(tree.longest_prefix(probe).map(|slot| slot.value), expected);
                }
            }
        }
    }

    #[test]
    fn deep_tree_does_not_overflow_the_stack() {
        let mut tree = Tree::default();
        let key = vec![b'a'; 3_000];
        for len in (0..key.len()).step_by(2) {
            tree.insert(Slot::new(&key[..len], len));
        }
        assert_eq!(tree.iter().count(), key.len() / 2);
        assert_eq!(tree.get(&key[..2_998]).expect("deepest").value, 2_998);
        assert_eq!(tree.remove(&key[..1_000]).expect("present").value, 1_000);
    }

    #[test]
    fn changes_between_two_clones_edit_unshared_nodes_in_place() {
        let mut tree = Tree::default();
        for i in 0..100u32 {
            tree.insert(Slot::new(format!("key/{i:03}").as_bytes(), i));
        }
        let node = |tree: &Tree<Slot<u32>>| match tree.root.as_ref() {
            Some(Edge::Inner { node, .. }) => Arc::as_ptr(node),
            _ => unreachable!("a hundred keys branch"),
        };
        let before = node(&tree);
        tree.insert(Slot::new(b"key/050", 1));
        assert_eq!(node(&tree), before, "the nodes are not shared");
        let old = tree.clone();
        tree.insert(Slot::new(b"key/050", 2));
        assert_ne!(node(&tree), before, "the clone keeps the old path");
        assert_eq!((old.get(b"key/050").expect("kept").value, tree.get(b"key/050").expect("new").value), (1, 2));
    }
}
