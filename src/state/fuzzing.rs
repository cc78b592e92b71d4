//! Fuzz targets for log entries, snapshots and prepared query templates, used by `tribune_fuzzing`.

use crate::query::template::Template;
use crate::{Command, Store};
use tribune_types::PreparedQuery;

/// Applies the entries that decode as commands, then round-trips the state through a snapshot.
pub fn commands(entries: &[&[u8]]) {
    let store = Store::new();
    for (index, entry) in (1..).zip(entries) {
        let Ok(command) = Command::decode(entry) else { continue };
        let bytes = command.encode().expect("a decoded command encodes");
        let again = Command::decode(&bytes).expect("an encoded command decodes");
        assert_eq!(again.encode(), Ok(bytes), "a command does not round-trip");
        store.apply(&[(index, command)]);
    }
    let written = encode_state(&store);
    let restored = Store::new();
    restored.restore(&mut &written[..]).expect("a written snapshot restores");
    assert_eq!(encode_state(&restored), written, "a snapshot does not round-trip");
}

fn encode_state(store: &Store) -> Vec<u8> {
    let mut state = Vec::new();
    store.snapshot().write_to(&mut state).expect("writing to memory cannot fail");
    state
}

/// Restores a snapshot and checks that the resulting state round-trips.
pub fn restore(state: &[u8]) {
    let store = Store::new();
    if store.restore(&mut &state[..]).is_ok() {
        let written = encode_state(&store);
        let again = Store::new();
        again.restore(&mut &written[..]).expect("a written snapshot restores");
        assert_eq!(encode_state(&again), written, "a snapshot does not round-trip");
    }
}

/// Compiles and renders a template: name, regular expression, text.
pub fn template(data: &[u8]) {
    let Ok(text) = std::str::from_utf8(data) else { return };
    let mut lines = text.splitn(3, '\n');
    let mut line = || lines.next().unwrap_or_default().to_owned();
    let mut query = PreparedQuery { name: line(), ..PreparedQuery::default() };
    query.template.kind = "name_prefix_match".into();
    query.template.regexp = line();
    query.service.service = line();
    if let Ok(template) = Template::compile(&query) {
        let name = format!("{}-suffix-1", query.name);
        let _ = template.render(&query, &name, "");
    }
}
