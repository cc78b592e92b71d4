//! Keeps the operations consistent with the routes, the handlers and the files in `docs/`.

use super::*;
use crate::routes::{self, all_routes};
use std::collections::BTreeSet;
use std::path::Path;

/// Query parameters that an endpoint module reads but does not describe.
const UNDOCUMENTED: &[(&str, &str)] = &[
    // A misspelling that Consul also accepts.
    ("kv", "seperator"),
    // Read on behalf of `/v1/internal/ui/keys/`, which describes it.
    ("kv", "session"),
];

fn operations() -> impl Iterator<Item = &'static Operation> {
    SECTIONS.iter().flat_map(Section::operations)
}

fn route_path(operation: &Operation) -> &'static str {
    operation.path.split('{').next().unwrap()
}

fn all_params(operation: &'static Operation) -> impl Iterator<Item = &'static Param> {
    let common = COMMON_PARAMS.iter().filter(move |(features, _)| operation.has(*features));
    operation.params.iter().chain(common.map(|(_, param)| param))
}

/// Returns the code of a file, or of all files below a directory, without whitespace.
fn source(path: &Path) -> String {
    if path.is_dir() {
        return path.read_dir().unwrap().map(|entry| source(&entry.unwrap().path())).collect();
    }
    std::fs::read_to_string(path).unwrap().split_whitespace().collect()
}

/// Returns the code of each endpoint module, including its submodules.
fn endpoint_sources() -> BTreeMap<String, String> {
    let mut modules = BTreeMap::<String, String>::new();
    for entry in Path::new(env!("CARGO_MANIFEST_DIR")).join("endpoints").read_dir().unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        modules.entry(name).or_default().push_str(&source(&path));
    }
    modules
}

#[test]
fn every_route_and_method_is_described_and_nothing_else() {
    let routed: BTreeSet<_> =
        routes::endpoints().flat_map(|(path, methods)| methods.split(',').map(move |method| (path, method))).collect();
    let described: BTreeSet<_> = operations().map(|operation| (route_path(operation), operation.method)).collect();
    let missing: Vec<_> = routed.difference(&described).collect();
    assert!(missing.is_empty(), "add these to the OPERATIONS of their module: {missing:?}");
    let extra: Vec<_> = described.difference(&routed).collect();
    assert!(extra.is_empty(), "operations without a route: {extra:?}");
}

#[test]
fn operations_are_complete_and_unique() {
    let (mut requests, mut summaries) = (BTreeSet::new(), BTreeSet::new());
    for operation in operations() {
        let request = format!("{} {}", operation.method, operation.path);
        assert!(requests.insert(request.clone()), "{request} is described twice");
        assert!(summaries.insert(operation.summary), "{request} has the summary of another operation");
        assert!(!operation.acls.is_empty(), "{request} lists no ACLs");
        assert!(operation.method != "GET" || operation.response.is_some(), "{request} describes no response");
        let placeholders: Vec<_> = operation.path.split(['{', '}']).skip(1).step_by(2).collect();
        let in_path = operation.params.iter().filter(|param| param.kind == ParamKind::Path);
        assert_eq!(in_path.map(|param| param.name).collect::<Vec<_>>(), placeholders, "{request}");
    }
}

#[test]
fn filtering_is_described_for_exactly_the_routes_that_parse_a_filter() {
    let routed: BTreeSet<_> = all_routes().filter(|route| route.has(routes::FILTER)).map(|route| route.path).collect();
    let described: BTreeSet<_> = operations().filter(|operation| operation.has(FILTERING)).map(route_path).collect();
    assert_eq!(routed, described);
}

#[test]
fn parameters_that_handlers_read_are_described() {
    let mut checked = 0;
    for (module, code) in endpoint_sources() {
        let module_operations =
            operations().filter(|operation| code.contains(&format!("\"{}\"\"", route_path(operation))));
        let described: BTreeSet<_> = module_operations.flat_map(all_params).map(|param| param.name).collect();
        for accessor in ["get", "text", "has", "all"] {
            for rest in code.split(&format!("params.{accessor}(\"")).skip(1) {
                let name = rest.split('"').next().unwrap();
                let is_exempt = UNDOCUMENTED.contains(&(module.as_str(), name));
                assert!(is_exempt || described.contains(name), "{module} reads ?{name} but does not describe it");
                checked += 1;
            }
        }
    }
    assert!(checked > 50, "found only {checked} reads of parameters");
}

#[test]
fn described_parameters_are_read() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let code = ["endpoints", "params.rs", "call.rs", "dispatch.rs"].map(|path| source(&root.join(path))).concat();
    for param in operations().flat_map(all_params).filter(|param| param.kind != ParamKind::Path) {
        let is_description = |at: usize| {
            let constructors = ["path", "flag", "string", "integer", "boolean", "list"];
            constructors.iter().any(|name| code[..at].ends_with(&format!("Param::{name}(")))
        };
        let is_read = code.match_indices(&format!("\"{}\"", param.name)).any(|(at, _)| !is_description(at));
        assert!(is_read, "no handler reads ?{}", param.name);
    }
}

#[test]
fn recursive_and_same_named_shapes_get_their_own_schemas() {
    let document = document();
    let field = |schema: &str, name: &str| &document["components"]["schemas"][schema]["properties"][name];
    assert_eq!(field("ServiceConnect", "SidecarService")["$ref"], "#/components/schemas/ServiceDefinition");
    assert_eq!(field("NodeService", "Connect")["$ref"], "#/components/schemas/NodeServiceConnect");
    assert_eq!(field("CheckDefinition", "ServiceID"), &json!({ "type": "string", "x-aliases": ["service_id"] }));
}

#[test]
fn files_in_docs_are_up_to_date() {
    for (name, expected) in [("openapi.json", to_json()), ("http-api.md", docs_page::render(&document()))] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(name);
        if std::env::var_os("TRIBUNE_WRITE_DOCS").is_some() {
            std::fs::write(&path, &expected).unwrap();
        }
        let is_current = std::fs::read_to_string(&path).is_ok_and(|found| found == expected);
        assert!(is_current, "docs/{name} is stale: TRIBUNE_WRITE_DOCS=1 cargo test -p tribune-http openapi");
    }
}
