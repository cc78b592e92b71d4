//! Fuzz entry point for configuration parsing and validation, used by `tribune_fuzzing`.

use super::{Format, Load, address, decode, resolve, rules, schema, source};

/// Loads `data` as a configuration file on top of the dev mode defaults.
pub fn file(data: &[u8], format: Format) {
    let Ok((tree, mut warnings)) = source::parse("file", data, format) else { return };
    let load = Load { dev: true, ..Load::default() };
    let mut merged = source::merge(&load).expect("the defaults are valid");
    decode::merge(&mut merged.tree, tree, schema::ROOT);
    let resolver = address::Resolver::new().expect("interfaces can be listed");
    if let Ok((config, errors)) = resolve::resolve(load.dev, merged.tree.into(), resolver.into()) {
        let _ = rules::check(&config, errors, &mut warnings);
    }
}
