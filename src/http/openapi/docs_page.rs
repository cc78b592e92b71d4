//! Renders `docs/http-api.md` from the OpenAPI document.

use serde_json::Value;
use std::fmt::Write;

const HEAD: &str = "\
# HTTP API

<!-- Generated from src/http/openapi and the OPERATIONS tables in src/http/endpoints. To update it,
run `TRIBUNE_WRITE_DOCS=1 cargo test -p tribune-http openapi`. -->

";

/// Renders the whole page.
pub fn render(document: &Value) -> String {
    let mut page = format!("{HEAD}{}\n## Endpoints\n\n", include_str!("introduction.md"));
    for tag in elements(&document["tags"]) {
        let name = string(&tag["name"]);
        let _ = writeln!(page, "- [{name}](#{})", anchor(name));
    }
    for tag in elements(&document["tags"]) {
        let _ = write!(page, "\n## {}\n\n{}\n\n", string(&tag["name"]), string(&tag["description"]));
        let operations: Vec<(String, &Value)> = members(&document["paths"])
            .flat_map(|(path, item)| {
                members(item).map(move |(method, operation)| (format!("{} {path}", method.to_uppercase()), operation))
            })
            .filter(|(_, operation)| operation["tags"][0] == tag["name"])
            .collect();
        page.push_str("| Request | Description |\n|---|---|\n");
        for (request, operation) in &operations {
            let summary = string(&operation["summary"]);
            let _ = writeln!(page, "| `{request}` | [{summary}](#{}) |", anchor(summary));
        }
        for (request, operation) in &operations {
            write_operation(&mut page, request, operation);
        }
    }
    page.push_str(
        "\n## Request schemas\n\nThe conventions are under [Requests and responses](#requests-and-responses).\n",
    );
    for (name, schema) in members(&document["components"]["schemas"]) {
        let _ = write!(page, "\n### {name}\n\n| Field | Type |\n|---|---|\n");
        for (field, schema) in members(&schema["properties"]) {
            let aliases: String =
                elements(&schema["x-aliases"]).map(|alias| format!(", `{}`", string(alias))).collect();
            let _ = writeln!(page, "| `{field}`{aliases} | {} |", type_name(schema));
        }
    }
    page
}

fn write_operation(page: &mut String, request: &str, operation: &Value) {
    let _ = write!(page, "\n### {}\n\n`{request}`\n\n", string(&operation["summary"]));
    if let Some(description) = operation["description"].as_str() {
        let _ = write!(page, "{description}\n\n");
    }
    let _ = writeln!(page, "- **Required ACLs:** {}", string(&operation["x-required-acls"]));
    let features = features(operation);
    if !features.is_empty() {
        let _ = writeln!(page, "- **Supports:** {}", features.join(", "));
    }
    if let Some(body) = operation.get("requestBody") {
        let optional = if body["required"] == true { "" } else { " (optional)" };
        let format =
            body["content"].get("application/json").map_or("bytes".to_owned(), |json| type_name(&json["schema"]));
        let _ = writeln!(page, "- **Request body{optional}:** {format}. {}", string(&body["description"]));
    }
    for (status, response) in members(&operation["responses"]).filter(|(status, _)| *status != "default") {
        let _ = writeln!(page, "- **Response {status}:** {}", string(&response["description"]));
    }
    // Common parameters are references, and the introduction explains them.
    let params: Vec<&Value> = elements(&operation["parameters"]).filter(|param| param.get("$ref").is_none()).collect();
    if !params.is_empty() {
        page.push_str("\n| Parameter | Type | Description |\n|---|---|---|\n");
    }
    for param in params {
        let (name, schema) = (string(&param["name"]), &param["schema"]);
        let kind = match string(&schema["type"]) {
            _ if param["in"] == "path" => "path",
            "boolean" if schema.get("enum").is_some() => "flag",
            "array" => "string, repeatable",
            kind => kind,
        };
        let required = if param["required"] == true && param["in"] == "query" { ", required" } else { "" };
        let _ = writeln!(page, "| `{name}` | {kind}{required} | {} |", string(&param["description"]));
    }
}

/// Returns links to the parts of the introduction that apply to an operation.
fn features(operation: &Value) -> Vec<&'static str> {
    let features = &operation["x-features"];
    let has_datacenter = elements(&operation["parameters"]).any(|param| param["$ref"] == "#/components/parameters/dc");
    let links = [
        (features["blocking"] == "index", "[blocking queries](#blocking-queries)"),
        (features["blocking"] == "hash", "[hash-based blocking queries](#blocking-queries)"),
        (features["consistency"] == true, "[consistency modes](#consistency-modes)"),
        (features["cache"] == "optional", "[agent caching](#agent-caching)"),
        (features["cache"] == "always", "[agent caching](#agent-caching) (always on)"),
        (features["filtering"] == true, "[filtering](#filtering)"),
        (has_datacenter, "[`dc`](#datacenters)"),
    ];
    links.into_iter().filter_map(|(applies, link)| applies.then_some(link)).collect()
}

fn type_name(schema: &Value) -> String {
    if let Some(name) = schema["$ref"].as_str().and_then(|target| target.rsplit('/').next()) {
        return format!("[{name}](#{})", anchor(name));
    }
    match (schema["type"].as_str(), schema.get("additionalProperties")) {
        _ if schema["format"] == "go-duration" => "duration".to_owned(),
        _ if schema["contentEncoding"] == "base64" => "base64 string".to_owned(),
        (Some("array"), _) => format!("array of {}", type_name(&schema["items"])),
        (Some("object"), Some(values)) => format!("map of {}", type_name(values)),
        (Some(name), _) => name.to_owned(),
        (None, _) if schema.get("description").is_some() => "ignored".to_owned(),
        (None, _) => "any".to_owned(),
    }
}

fn anchor(heading: &str) -> String {
    heading.to_lowercase().replace(' ', "-")
}

fn string(value: &Value) -> &str {
    value.as_str().expect("the document has a string here")
}

fn elements(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}
