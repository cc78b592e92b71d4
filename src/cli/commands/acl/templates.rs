//! `-templated-policy`, `-templated-policy-file` and `-var` (`spec/cli.md` 6).

use crate::Exit;
use hcl::Value;
use tribune_client::acl::{TemplatedPolicy, Variables};
use tribune_client::os_text;

/// Loads the templated policies given by name or by file.
///
/// # Errors
/// Returns an error if both are given, a variable is malformed or the file cannot be read.
pub(super) fn policies(
    name: &str,
    file: &str,
    variables: &[String],
    object_kind: &str,
) -> Result<Vec<TemplatedPolicy>, Exit> {
    if !name.is_empty() && !file.is_empty() {
        return Err(Exit::error(format!(
            "Cannot combine the use of templated-policy flag with templated-policy-file. To create a {object_kind} with a \
             single templated policy and simple use case, use -templated-policy. For multiple templated policies and \
             more complicated use cases, use -templated-policy-file"
        )));
    }
    if !name.is_empty() {
        return Ok(vec![single(name, variables)?]);
    }
    if file.is_empty() { Ok(Vec::new()) } else { from_file(file) }
}

/// Builds a templated policy from a template name and the `-var` flags.
///
/// # Errors
/// Returns an error if a variable is malformed or unknown.
pub(super) fn single(name: &str, variables: &[String]) -> Result<TemplatedPolicy, Exit> {
    let template_variables = self::variables(variables).map_err(Exit::error)?;
    Ok(TemplatedPolicy { template_name: name.to_owned(), template_variables, datacenters: Vec::new() })
}

fn variables(values: &[String]) -> Result<Option<Variables>, String> {
    let mut variables = None;
    for text in values {
        match text.split_once(':') {
            Some((name, value)) if !value.contains(':') && name.eq_ignore_ascii_case("name") => {
                variables = Some(Variables { name: value.to_owned() });
            }
            Some((name, value)) if !value.contains(':') && !name.is_empty() => {
                return Err(format!("unknown template variable: {name:?}"));
            }
            _ => return Err(format!("malformed -var argument: {text:?}, expecting VariableName:Value")),
        }
    }
    Ok(variables)
}

/// Loads templated policies from an HCL or JSON file, or from stdin for `-`.
///
/// # Errors
/// Returns an error if the file cannot be read or parsed.
pub(super) fn from_file(path: &str) -> Result<Vec<TemplatedPolicy>, Exit> {
    parse(&read(path)?).map_err(Exit::error)
}

/// Reads a file, or stdin for `-`.
fn read(path: &str) -> Result<Vec<u8>, Exit> {
    if path == "-" {
        let mut data = Vec::new();
        std::io::Read::read_to_end(&mut std::io::stdin(), &mut data)
            .map_err(|error| Exit::error(format!("Failed to load data: Failed to read stdin: {}", os_text(&error))))?;
        return Ok(data);
    }
    std::fs::read(path).map_err(|error| {
        Exit::error(format!("Failed to load data: Failed to read file: open {path}: {}", os_text(&error)))
    })
}

fn parse(source: &[u8]) -> Result<Vec<TemplatedPolicy>, String> {
    let mut root = tribune_hcl::parse(source).map_err(|error| error.to_string())?;
    let mut policies = Vec::new();
    let Some((_, uses)) = root.iter_mut().find(|(key, _)| key.eq_ignore_ascii_case("TemplatedPolicy")) else {
        return Err("the file contains no TemplatedPolicy".to_owned());
    };
    each_object(uses, &mut |template, body| {
        each_body(body, &mut |fields| {
            let mut policy = TemplatedPolicy { template_name: template.to_owned(), ..TemplatedPolicy::default() };
            for (key, value) in fields {
                match (key.to_ascii_lowercase().as_str(), value) {
                    ("name", Value::String(name)) => {
                        policy.template_variables = Some(Variables { name: name.clone() });
                    }
                    ("datacenters", Value::Array(names)) => {
                        policy.datacenters = names.iter().filter_map(|name| Some(name.as_str()?.to_owned())).collect();
                    }
                    _ => return Err(format!("invalid field {key:?} of templated policy {template:?}")),
                }
            }
            policies.push(policy);
            Ok(())
        })
    })?;
    Ok(policies)
}

/// Calls `visit` with every key and value below an object, or below the objects of a list.
fn each_object(value: &Value, visit: &mut dyn FnMut(&str, &Value) -> Result<(), String>) -> Result<(), String> {
    match value {
        Value::Object(map) => map.iter().try_for_each(|(key, value)| visit(key, value)),
        Value::Array(items) => items.iter().try_for_each(|item| each_object(item, visit)),
        _ => Err("a TemplatedPolicy must be a block with the name of its template".to_owned()),
    }
}

/// Callback for the body of a `TemplatedPolicy` block.
type Visit<'a> = &'a mut dyn FnMut(&hcl::Map<String, Value>) -> Result<(), String>;

/// Calls `visit` with an object, or with every object of a list.
fn each_body(value: &Value, visit: Visit<'_>) -> Result<(), String> {
    match value {
        Value::Object(map) => visit(map),
        Value::Array(items) => items.iter().try_for_each(|item| each_body(item, visit)),
        _ => Err("the body of a TemplatedPolicy must be a block".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_holds_multiple_templated_policies_in_hcl_or_json() {
        let hcl = br#"TemplatedPolicy "builtin/service" { Name = "api" }
            TemplatedPolicy "builtin/service" { Name = "web" Datacenters = ["dc1"] }
            TemplatedPolicy "builtin/dns" {}"#;
        let json = br#"{"TemplatedPolicy":{"builtin/service":[{"Name":"api"},{"Name":"web","Datacenters":["dc1"]}],"builtin/dns":{}}}"#;
        for source in [&hcl[..], &json[..]] {
            let found = parse(source).expect("three uses");
            let shown: Vec<_> = found
                .iter()
                .map(|policy| {
                    let name = policy.template_variables.as_ref().map_or("", |variables| variables.name.as_str());
                    (policy.template_name.as_str(), name, policy.datacenters.len())
                })
                .collect();
            assert_eq!(shown, [("builtin/service", "api", 0), ("builtin/service", "web", 1), ("builtin/dns", "", 0)]);
        }
        for bad in [&b"{"[..], b"", br#"TemplatedPolicy "x" { Nam = "a" }"#, b"TemplatedPolicy = 1"] {
            assert!(parse(bad).is_err());
        }
    }

    #[test]
    fn a_variable_has_exactly_one_colon() {
        let parse_var = |text: &str| variables(&[text.to_owned()]);
        assert_eq!(parse_var("Name:api"), Ok(Some(Variables { name: "api".into() })));
        for bad in ["name", "name:a:b", ":x"] {
            assert_eq!(parse_var(bad), Err(format!("malformed -var argument: {bad:?}, expecting VariableName:Value")));
        }
        assert!(parse_var("other:x").is_err());
    }
}
