//! The built-in Envoy extensions and the validation of their arguments (`spec/mesh.md` 2.13).

use super::parts::EnvoyExtension;
use crate::ErrorList;
use crate::proxy_state::LambdaFunction;
use serde_json::Value;
use tribune_codec::go_quote;
use tribune_types::GoDuration;
use tribune_types::service::{API_GATEWAY, CONNECT_PROXY};

/// Validates the arguments of an extension and appends any errors.
type Check = fn(&Arguments<'_>, &mut Vec<ArgumentError>);

/// The extension that invokes an AWS Lambda function instead of a service.
const LAMBDA: &str = "builtin/aws/lambda";

/// Dotted paths of the allowed arguments. Anything may be nested below a listed path.
type ArgumentPaths = &'static [&'static str];

/// The built-in extensions, each with its validator and allowed arguments.
const EXTENSIONS: [(&str, Check, ArgumentPaths); 6] = [
    (LAMBDA, check_lambda, &["ARN", "InvocationMode", "PayloadPassthrough"]),
    (
        "builtin/ext-authz",
        check_ext_authz,
        &[
            "ProxyType",
            "ListenerType",
            "InsertOptions.FilterName",
            "InsertOptions.Location",
            "Config.BootstrapMetadataLabelsKey",
            "Config.ClearRouteCache",
            "Config.FailureModeAllow",
            "Config.GrpcService.Authority",
            "Config.GrpcService.InitialMetadata.Key",
            "Config.GrpcService.InitialMetadata.Value",
            "Config.GrpcService.Target.Service",
            "Config.GrpcService.Target.Timeout",
            "Config.GrpcService.Target.URI",
            "Config.HttpService.AuthorizationRequest.AllowedHeaders",
            "Config.HttpService.AuthorizationRequest.HeadersToAdd.Key",
            "Config.HttpService.AuthorizationRequest.HeadersToAdd.Value",
            "Config.HttpService.AuthorizationResponse.AllowedClientHeaders",
            "Config.HttpService.AuthorizationResponse.AllowedClientHeadersOnSuccess",
            "Config.HttpService.AuthorizationResponse.AllowedUpstreamHeaders",
            "Config.HttpService.AuthorizationResponse.AllowedUpstreamHeadersToAppend",
            "Config.HttpService.AuthorizationResponse.DynamicMetadataFromHeaders",
            "Config.HttpService.PathPrefix",
            "Config.HttpService.Target.Service",
            "Config.HttpService.Target.Timeout",
            "Config.HttpService.Target.URI",
            "Config.IncludePeerCertificate",
            "Config.MetadataContextNamespaces",
            "Config.StatPrefix",
            "Config.StatusOnError",
            "Config.TransportApiVersion",
            "Config.WithRequestBody.AllowPartialMessage",
            "Config.WithRequestBody.MaxRequestBytes",
            "Config.WithRequestBody.PackAsBytes",
        ],
    ),
    ("builtin/lua", check_lua, &["ProxyType", "Listener", "Script"]),
    (
        "builtin/otel-access-logging",
        check_access_logging,
        &[
            "ProxyType",
            "ListenerType",
            "Config.Attributes",
            "Config.Body",
            "Config.BufferFlushInterval",
            "Config.BufferSizeBytes",
            "Config.DisableBuiltinLabels",
            "Config.FilterStateObjectsToLog",
            "Config.GrpcService.Authority",
            "Config.GrpcService.InitialMetadata.Key",
            "Config.GrpcService.InitialMetadata.Value",
            "Config.GrpcService.Target.Service",
            "Config.GrpcService.Target.Timeout",
            "Config.GrpcService.Target.URI",
            "Config.LogName",
            "Config.ResourceAttributes",
            "Config.RetryPolicy.NumRetries",
            "Config.RetryPolicy.RetryBackOff.BaseInterval",
            "Config.RetryPolicy.RetryBackOff.MaxInterval",
        ],
    ),
    (
        "builtin/property-override",
        check_property_override,
        &[
            "ProxyType",
            "Debug",
            "Patches.Op",
            "Patches.Path",
            "Patches.ResourceFilter.ResourceType",
            "Patches.ResourceFilter.Services",
            "Patches.ResourceFilter.TrafficDirection",
            "Patches.Value",
        ],
    ),
    (
        "builtin/wasm",
        check_wasm,
        &[
            "Protocol",
            "ProxyType",
            "ListenerType",
            "PluginConfig.CapabilityRestrictionConfiguration.AllowedCapabilities",
            "PluginConfig.Configuration",
            "PluginConfig.Name",
            "PluginConfig.RootID",
            "PluginConfig.VmConfig.Code.Local.Filename",
            "PluginConfig.VmConfig.Code.Remote.HttpURI.Service",
            "PluginConfig.VmConfig.Code.Remote.HttpURI.Timeout",
            "PluginConfig.VmConfig.Code.Remote.HttpURI.URI",
            "PluginConfig.VmConfig.Code.Remote.RetryPolicy.NumRetries",
            "PluginConfig.VmConfig.Code.Remote.RetryPolicy.RetryBackOff.BaseInterval",
            "PluginConfig.VmConfig.Code.Remote.RetryPolicy.RetryBackOff.MaxInterval",
            "PluginConfig.VmConfig.Code.Remote.SHA256",
            "PluginConfig.VmConfig.Configuration",
            "PluginConfig.VmConfig.EnvironmentVariables.HostEnvKeys",
            "PluginConfig.VmConfig.EnvironmentVariables.KeyValues",
            "PluginConfig.VmConfig.Runtime",
            "PluginConfig.VmConfig.VmID",
        ],
    ),
];

/// An extension that configures a proxy.
#[derive(Clone, Copy)]
pub struct ProxyExtension<'a> {
    /// Its name, such as `builtin/lua`.
    pub name: &'a str,
    /// Whether the proxy must reject traffic if the extension cannot be applied.
    pub required: bool,
    /// Its arguments.
    pub arguments: Arguments<'a>,
}

/// Returns the extensions whose `ProxyType` (by default `connect-proxy`) is this service kind.
///
/// The Lambda extension is left out: it configures the callers of a service, not its own proxy.
pub fn for_proxy<'a>(extensions: &'a [Value], kind: &'a str) -> impl Iterator<Item = ProxyExtension<'a>> {
    let read = |extension: Arguments<'a>| ProxyExtension {
        name: extension.string("Name"),
        required: extension.field("Required").0.as_bool() == Some(true),
        arguments: extension.field("Arguments"),
    };
    extensions.iter().map(Arguments).map(read).filter(move |extension| {
        let proxy_type = extension.arguments.string("ProxyType");
        extension.name != LAMBDA && kind == if proxy_type.is_empty() { CONNECT_PROXY } else { proxy_type }
    })
}

/// Returns whether an extension with this name is implemented.
pub fn is_builtin(name: &str) -> bool {
    EXTENSIONS.iter().any(|(known, ..)| *known == name)
}

/// Validates a list of extensions and returns the errors.
pub fn extension_errors(extensions: &[EnvoyExtension]) -> impl Iterator<Item = ExtensionError> {
    extensions.iter().enumerate().filter_map(|(index, extension)| check(index, extension).err())
}

/// Validates the extension at `index` in its list.
fn check(index: usize, extension: &EnvoyExtension) -> Result<(), ExtensionError> {
    let EnvoyExtension { name, consul_version, envoy_version, .. } = extension;
    if name.is_empty() {
        return Err(ExtensionError::MissingName(index));
    }
    for (field, value) in [("EnvoyVersion", envoy_version), ("ConsulVersion", consul_version)] {
        if !is_constraint(value) {
            return Err(ExtensionError::MalformedConstraint { index, field, value: value.clone() });
        }
    }
    let Some((_, check, names)) = EXTENSIONS.iter().find(|(known, ..)| known == name) else {
        return Err(ExtensionError::NotBuiltIn { index, name: name.clone() });
    };
    let arguments = Value::Object(extension.arguments.clone().into_iter().collect());
    let mut errors = Vec::new();
    check(&Arguments(&arguments), &mut errors);
    report_unknown(&arguments, "", names, &mut errors);
    ErrorList::check(errors).map_err(|source| ExtensionError::Arguments { index, name: name.clone(), source })
}

/// Reports unknown arguments, so that a misspelled one is not silently ignored.
fn report_unknown(value: &Value, path: &str, names: ArgumentPaths, errors: &mut Vec<ArgumentError>) {
    match value {
        Value::Array(items) => items.iter().for_each(|item| report_unknown(item, path, names, errors)),
        Value::Object(fields) => {
            for (key, value) in fields {
                let path = if path.is_empty() { key.clone() } else { format!("{path}.{key}") };
                let canonical = path.replace('_', "").to_lowercase();
                // The remainder of each allowed path that starts with this one.
                let mut rests =
                    names.iter().filter_map(|name| Some(name.to_lowercase().strip_prefix(&canonical)?.to_owned()));
                match rests.find(|rest| rest.is_empty() || rest.starts_with('.')) {
                    None => errors.push(ArgumentError::Unknown(path)),
                    Some(rest) if rest.is_empty() => {}
                    Some(_) => report_unknown(value, &path, names, errors),
                }
            }
        }
        _ => {}
    }
}

/// Returns whether `text` is a version constraint such as `>= 1.24, < 2`. An empty one allows all
/// versions.
fn is_constraint(text: &str) -> bool {
    text.is_empty()
        || text.split(',').all(|part| {
            let version = part.trim().trim_start_matches(['=', '!', '>', '<', '~']).trim();
            let numbers = version.strip_prefix('v').unwrap_or(version).split(['-', '+']).next().unwrap_or_default();
            numbers.split('.').all(|number| !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit()))
        })
}

/// A view of extension arguments or of a nested value. Key lookup ignores case and underscores.
#[derive(Clone, Copy)]
pub struct Arguments<'a>(pub &'a Value);

impl<'a> Arguments<'a> {
    /// Returns the value under a key, or null if it is missing.
    pub fn field(self, name: &str) -> Arguments<'a> {
        let is_match = |key: &str| key.replace('_', "").eq_ignore_ascii_case(name);
        let fields = self.0.as_object();
        let found = fields.and_then(|fields| fields.iter().find(|(key, _)| is_match(key)));
        Arguments(found.map_or(&Value::Null, |(_, value)| value))
    }

    /// Returns whether the value is not null.
    pub fn is_set(self) -> bool {
        !self.0.is_null()
    }

    /// Returns the string under a key, or an empty one if it is missing. Reports a value of another
    /// type.
    fn checked_string(self, name: &'static str, errors: &mut Vec<ArgumentError>) -> &'a str {
        match self.field(name).0 {
            Value::Null => "",
            Value::String(text) => text,
            _ => {
                errors.push(ArgumentError::WrongType { field: name, expected: "string" });
                ""
            }
        }
    }

    /// Returns the string under a key, or an empty one if it is missing or not a string.
    pub fn string(self, name: &str) -> &'a str {
        self.field(name).0.as_str().unwrap_or_default()
    }

    /// Returns the elements of the list under a key. A single HCL block counts as a one-element
    /// list.
    pub fn list(self, name: &str) -> Vec<Arguments<'a>> {
        match self.field(name).0 {
            Value::Null => Vec::new(),
            Value::Array(items) => items.iter().map(Arguments).collect(),
            single => vec![Arguments(single)],
        }
    }

    /// Reports a value that is not one of `allowed`.
    fn check_one_of(self, name: &'static str, allowed: &'static [&'static str], errors: &mut Vec<ArgumentError>) {
        let text = self.checked_string(name, errors);
        if !allowed.contains(&text) {
            errors.push(ArgumentError::UnexpectedValue { field: name, value: text.to_owned(), allowed });
        }
    }

    /// Reports an invalid duration.
    fn check_duration(self, name: &'static str, errors: &mut Vec<ArgumentError>) {
        let text = self.checked_string(name, errors);
        if !text.is_empty() && text.parse::<GoDuration>().is_err() {
            errors.push(ArgumentError::InvalidDuration { field: name, value: text.to_owned() });
        }
    }

    /// Reports invalid retry backoff intervals.
    fn check_backoff(self, errors: &mut Vec<ArgumentError>) {
        ["BaseInterval", "MaxInterval"].iter().for_each(|name| self.field("RetryBackOff").check_duration(name, errors));
    }

    /// Returns whether exactly one of two keys is set, and reports an error otherwise.
    fn check_exactly_one(self, names: [&'static str; 2], path: &'static str, errors: &mut Vec<ArgumentError>) -> bool {
        let is_one = self.field(names[0]).is_set() != self.field(names[1]).is_set();
        if !is_one {
            errors.push(ArgumentError::NotExactlyOne { path, first: names[0], second: names[1] });
        }
        is_one
    }

    /// Validates a target: either a mesh service or a localhost address.
    fn check_target(self, errors: &mut Vec<ArgumentError>) {
        let target = self.field("Target");
        if !target.check_exactly_one(["Service", "URI"], "Target.", errors) {
            return;
        }
        target.check_duration("Timeout", errors);
        if target.field("Service").is_set() {
            if target.field("Service").checked_string("Name", errors).is_empty() {
                errors.push(ArgumentError::Missing("Target.Service.Name"));
            }
            return;
        }
        let uri = target.checked_string("URI", errors);
        let Some((host, _)) = uri.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok_and(|port| port > 0))
        else {
            return errors.push(ArgumentError::InvalidTargetUri(uri.to_owned()));
        };
        if !matches!(host, "localhost" | "127.0.0.1") {
            errors.push(ArgumentError::RemoteTarget(uri.to_owned()));
        }
    }

    /// Validates the gRPC or HTTP service that an extension calls.
    fn check_services(self, errors: &mut Vec<ArgumentError>) {
        let config = self.field("Config");
        if config.check_exactly_one(["GrpcService", "HttpService"], "", errors) {
            let found = ["GrpcService", "HttpService"].map(|name| config.field(name));
            found.into_iter().filter(|service| service.is_set()).for_each(|service| service.check_target(errors));
        }
    }
}

/// Proxy types that extensions apply to.
const PROXY_TYPES: [&str; 2] = ["", "connect-proxy"];
/// Positions at which a filter can be inserted. The default is after the RBAC filter.
const INSERT_LOCATIONS: [&str; 7] = [
    "",
    "InsertFirst",
    "InsertLast",
    "InsertBeforeFirstMatch",
    "InsertAfterFirstMatch",
    "InsertBeforeLastMatch",
    "InsertAfterLastMatch",
];
/// Listener types that extensions apply to.
const LISTENER_TYPES: [&str; 3] = ["", "inbound", "outbound"];

/// Returns the region of a Lambda function ARN, or `None` if the ARN is invalid. The check is
/// strict because Envoy puts the ARN into the path of a signed request, where other characters
/// could change the API call. Envoy also rejects the whole listener if it cannot parse the ARN.
fn region(arn: &str) -> Option<&str> {
    let parts: Vec<&str> = arn.split(':').collect();
    let is_valid_part = |text: &&str| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'$'))
    };
    match parts.as_slice() {
        ["arn", _, "lambda", region, _, "function", _] | ["arn", _, "lambda", region, _, "function", _, _] => {
            Some(*region).filter(|_| parts.iter().all(is_valid_part))
        }
        _ => None,
    }
}

/// Returns the Lambda function that replaces a service with these extensions, if any.
pub fn lambda_function(extensions: &[EnvoyExtension]) -> Option<LambdaFunction> {
    let lambda = extensions.iter().rfind(|extension| extension.name == LAMBDA)?;
    let arguments = Value::Object(lambda.arguments.clone().into_iter().collect());
    let arguments = Arguments(&arguments);
    let arn = arguments.string("ARN");
    Some(LambdaFunction {
        arn: arn.to_owned(),
        region: region(arn)?.to_owned(),
        payload_passthrough: arguments.field("PayloadPassthrough").0.as_bool() == Some(true),
        is_asynchronous: arguments.string("InvocationMode") == "asynchronous",
    })
}

fn check_lambda(arguments: &Arguments<'_>, errors: &mut Vec<ArgumentError>) {
    match arguments.checked_string("ARN", errors) {
        "" => errors.push(ArgumentError::MissingArn),
        arn if region(arn).is_none() => {
            errors.push(ArgumentError::InvalidArn(arn.to_owned()));
        }
        _ => {}
    }
    arguments.check_one_of("InvocationMode", &["", "synchronous", "asynchronous"], errors);
    if !matches!(arguments.field("PayloadPassthrough").0, Value::Null | Value::Bool(_)) {
        errors.push(ArgumentError::WrongType { field: "PayloadPassthrough", expected: "bool" });
    }
}

fn check_lua(arguments: &Arguments<'_>, errors: &mut Vec<ArgumentError>) {
    if arguments.checked_string("Script", errors).is_empty() {
        errors.push(ArgumentError::MissingScript);
    }
    arguments.check_one_of("ProxyType", &["", CONNECT_PROXY, API_GATEWAY], errors);
    arguments.check_one_of("Listener", &LISTENER_TYPES[1..], errors);
}

fn check_ext_authz(arguments: &Arguments<'_>, errors: &mut Vec<ArgumentError>) {
    arguments.check_one_of("ProxyType", &["", CONNECT_PROXY, API_GATEWAY], errors);
    arguments.check_one_of("ListenerType", &LISTENER_TYPES[..2], errors);
    arguments.field("Config").check_one_of("TransportApiVersion", &["", "V3"], errors);
    let options = arguments.field("InsertOptions");
    options.check_one_of("Location", &INSERT_LOCATIONS, errors);
    if options.string("Location").ends_with("Match") && options.checked_string("FilterName", errors).is_empty() {
        errors.push(ArgumentError::MissingFilterName);
    }
    arguments.check_services(errors);
}

fn check_access_logging(arguments: &Arguments<'_>, errors: &mut Vec<ArgumentError>) {
    arguments.check_one_of("ProxyType", &PROXY_TYPES, errors);
    arguments.check_one_of("ListenerType", &LISTENER_TYPES, errors);
    let config = arguments.field("Config");
    config.check_duration("BufferFlushInterval", errors);
    config.field("RetryPolicy").check_backoff(errors);
    arguments.check_services(errors);
}

fn check_property_override(arguments: &Arguments<'_>, errors: &mut Vec<ArgumentError>) {
    arguments.check_one_of("ProxyType", &PROXY_TYPES, errors);
    let patches = arguments.list("Patches");
    if patches.is_empty() {
        errors.push(ArgumentError::NoPatches);
    }
    for (index, patch) in patches.into_iter().enumerate() {
        let mut patch_errors = Vec::new();
        let filter = patch.field("ResourceFilter");
        filter.check_one_of(
            "ResourceType",
            &["cluster", "cluster-load-assignment", "listener", "route"],
            &mut patch_errors,
        );
        filter.check_one_of("TrafficDirection", &LISTENER_TYPES[1..], &mut patch_errors);
        patch.check_one_of("Op", &["add", "remove"], &mut patch_errors);
        if !patch.checked_string("Path", &mut patch_errors).starts_with('/') {
            patch_errors.push(ArgumentError::RelativePatchPath);
        }
        match (patch.field("Op").0.as_str(), patch.field("Value").is_set()) {
            (Some("add"), false) => patch_errors.push(ArgumentError::MissingPatchValue),
            (Some("remove"), true) => patch_errors.push(ArgumentError::UnexpectedPatchValue),
            _ => {}
        }
        errors.extend(patch_errors.into_iter().map(|source| ArgumentError::Patch { index, source: Box::new(source) }));
    }
}

fn check_wasm(arguments: &Arguments<'_>, errors: &mut Vec<ArgumentError>) {
    arguments.check_one_of("Protocol", &["", "tcp", "http"], errors);
    arguments.check_one_of("ProxyType", &PROXY_TYPES, errors);
    arguments.check_one_of("ListenerType", &LISTENER_TYPES[1..], errors);
    let code = arguments.field("PluginConfig").field("VmConfig").field("Code");
    if !code.check_exactly_one(["Local", "Remote"], "VmConfig.Code.", errors) {
        return;
    }
    if code.field("Local").is_set() {
        if code.field("Local").checked_string("Filename", errors).is_empty() {
            errors.push(ArgumentError::Missing("VmConfig.Code.Local.Filename"));
        }
        return;
    }
    let remote = code.field("Remote");
    let uri = remote.field("HttpURI");
    uri.check_duration("Timeout", errors);
    remote.field("RetryPolicy").check_backoff(errors);
    for (text, name) in [
        (uri.field("Service").checked_string("Name", errors), "HttpURI.Service.Name"),
        (uri.checked_string("URI", errors), "HttpURI.URI"),
        (remote.checked_string("SHA256", errors), "SHA256"),
    ] {
        if text.is_empty() {
            errors.push(ArgumentError::MissingRemoteCode(name));
        }
    }
}

/// An invalid [`EnvoyExtension`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExtensionError {
    /// The extension at this position has no name.
    #[error("invalid EnvoyExtensions[{0}]: Name is required")]
    MissingName(usize),
    /// A version constraint does not parse.
    #[error("invalid EnvoyExtensions[{index}].{field}: Malformed constraint: {value}")]
    MalformedConstraint {
        /// Position in the list.
        index: usize,
        /// Name of the field.
        field: &'static str,
        /// The given value.
        value: String,
    },
    /// No extension has this name.
    #[error("invalid EnvoyExtensions[{index}][{name}]: name {} is not a built-in extension", go_quote(name))]
    NotBuiltIn {
        /// Position in the list.
        index: usize,
        /// Name of the extension.
        name: String,
    },
    /// The arguments are invalid.
    #[error("invalid EnvoyExtensions[{index}][{name}]: {source}")]
    Arguments {
        /// Position in the list.
        index: usize,
        /// Name of the extension.
        name: String,
        /// The cause.
        source: ErrorList<ArgumentError>,
    },
}

/// An invalid argument of an extension.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArgumentError {
    /// The extension has no argument at this path.
    #[error("unknown argument {}", go_quote(_0))]
    Unknown(String),
    /// A value has the wrong type.
    #[error("error decoding extension arguments: '{field}' expected type '{expected}'")]
    WrongType {
        /// Name of the argument.
        field: &'static str,
        /// The expected type.
        expected: &'static str,
    },
    /// A value is not one of the allowed ones.
    #[error("unexpected {field} {}; it must be one of {}", go_quote(value), quoted_list(allowed))]
    UnexpectedValue {
        /// Name of the argument.
        field: &'static str,
        /// The given value.
        value: String,
        /// The allowed values.
        allowed: &'static [&'static str],
    },
    /// A duration does not parse.
    #[error("failed to parse {field} {} as a duration", go_quote(value))]
    InvalidDuration {
        /// Name of the argument.
        field: &'static str,
        /// The given value.
        value: String,
    },
    /// Both of two alternatives are set, or neither.
    #[error("exactly one of {path}{first} or {path}{second} must be set")]
    NotExactlyOne {
        /// Common prefix of the alternatives.
        path: &'static str,
        /// The first alternative.
        first: &'static str,
        /// The second alternative.
        second: &'static str,
    },
    /// This argument is required.
    #[error("{0} must be set")]
    Missing(&'static str),
    /// This target URI has no valid port.
    #[error("invalid format for Target.URI {}: expected host:port", go_quote(_0))]
    InvalidTargetUri(String),
    /// This target URI is not on localhost.
    #[error("invalid host for Target.URI {}: expected \"localhost\" or \"127.0.0.1\"", go_quote(_0))]
    RemoteTarget(String),
    /// The Lambda function has no ARN.
    #[error("ARN is required")]
    MissingArn,
    /// This is not the ARN of a Lambda function.
    #[error("ARN {} is not a valid Lambda function ARN with a region", go_quote(_0))]
    InvalidArn(String),
    /// The Lua script is empty.
    #[error("missing Script value")]
    MissingScript,
    /// The insert location is relative to a filter, but names none.
    #[error("InsertOptions.FilterName must be set for this Location")]
    MissingFilterName,
    /// The property override has no patches.
    #[error("at least one patch is required")]
    NoPatches,
    /// A patch is invalid.
    #[error("invalid Patches[{index}]: {source}")]
    Patch {
        /// Position in the list.
        index: usize,
        /// The cause.
        source: Box<ArgumentError>,
    },
    /// The path of a patch does not start with a slash.
    #[error("Path must begin with '/'")]
    RelativePatchPath,
    /// An `add` patch has no value.
    #[error("Value is required for an add operation")]
    MissingPatchValue,
    /// A `remove` patch has a value.
    #[error("Value must be omitted for a remove operation")]
    UnexpectedPatchValue,
    /// This argument is required to fetch Wasm code.
    #[error("VmConfig.Code.Remote.{0} must be set")]
    MissingRemoteCode(&'static str),
}

/// Quotes and joins the non-empty values.
fn quoted_list(values: &[&str]) -> String {
    values.iter().filter(|value| !value.is_empty()).map(|value| go_quote(value)).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn errors(name: &str, arguments: Value) -> String {
        let arguments = serde_json::from_value(arguments).expect("a map");
        extension_errors(&[EnvoyExtension { name: name.into(), arguments, ..EnvoyExtension::default() }])
            .map(|error| error.to_string())
            .collect()
    }

    #[test]
    fn valid_arguments_are_accepted() {
        let target = json!({"Target": {"Service": {"Name": "authz"}, "Timeout": "2s"}});
        for (name, arguments) in [
            ("builtin/aws/lambda", json!({"ARN": "arn:aws:lambda:us-east-1:111111111111:function:x"})),
            ("builtin/lua", json!({"ProxyType": "connect-proxy", "Listener": "inbound", "Script": "x"})),
            ("builtin/lua", json!({"proxy_type": "connect-proxy", "listener": "inbound", "script": "x"})),
            ("builtin/ext-authz", json!({"ProxyType": "connect-proxy", "Config": {"GrpcService": target}})),
            ("builtin/ext-authz", json!({"Config": {"HttpService": {"Target": {"URI": "localhost:9000"}}}})),
            ("builtin/otel-access-logging", json!({"Config": {"LogName": "x", "GrpcService": target}})),
            (
                "builtin/property-override",
                json!({"Patches": {"ResourceFilter": {"ResourceType": "cluster", "TrafficDirection": "outbound"},
                    "Op": "add", "Path": "/outlier_detection/success_rate_minimum_hosts", "Value": 1}}),
            ),
            (
                "builtin/wasm",
                json!({"ListenerType": "inbound", "PluginConfig": {"VmConfig": {"Code": {"Local": {"Filename": "/x.wasm"}}}}}),
            ),
        ] {
            assert_eq!(errors(name, arguments.clone()), "", "{name} {arguments}");
        }
    }

    #[test]
    fn invalid_arguments_are_reported() {
        for (name, arguments, expected) in [
            ("builtin/nothing", json!({}), "name \"builtin/nothing\" is not a built-in extension"),
            ("builtin/aws/lambda", json!({}), "* ARN is required"),
            (
                "builtin/aws/lambda",
                json!({"ARN": "arn:aws:lambda:us east:1:function:x"}),
                "ARN \"arn:aws:lambda:us east:1:function:x\" is not a valid Lambda function ARN with a region",
            ),
            ("builtin/lua", json!({"ProxyType": "connect-proxy", "Listener": "inbound"}), "* missing Script value"),
            (
                "builtin/lua",
                json!({"ProxyType": "x", "Listener": "inbound", "Script": "x"}),
                "unexpected ProxyType \"x\"",
            ),
            (
                "builtin/lua",
                json!({"ProxyType": "connect-proxy", "Listener": "x", "Script": "x"}),
                "unexpected Listener \"x\"",
            ),
            ("builtin/lua", json!({"Script": 5}), "'Script' expected type 'string'"),
            ("builtin/lua", json!({"Scripts": "x"}), "unknown argument \"Scripts\""),
            (
                "builtin/property-override",
                json!({"Patches": [{"Value": {"free": 1}}, {"resource_filter": {"typ": 1}}]}),
                "unknown argument \"Patches.resource_filter.typ\"",
            ),
            ("builtin/ext-authz", json!({"Config": {}}), "exactly one of GrpcService or HttpService must be set"),
            (
                "builtin/ext-authz",
                json!({"Config": {"GrpcService": {"Target": {"URI": "10.0.0.1:80"}}}}),
                "invalid host for Target.URI \"10.0.0.1:80\": expected \"localhost\" or \"127.0.0.1\"",
            ),
            (
                "builtin/ext-authz",
                json!({"Config": {"WithRequestBody": {"MaxBytes": 1}}}),
                "unknown argument \"Config.WithRequestBody.MaxBytes\"",
            ),
            (
                "builtin/ext-authz",
                json!({"InsertOptions": {"Location": "InsertAfterFirstMatch"}}),
                "InsertOptions.FilterName must be set for this Location",
            ),
            (
                "builtin/otel-access-logging",
                json!({"Config": {"BufferFlushInterval": "soon"}}),
                "failed to parse BufferFlushInterval \"soon\" as a duration",
            ),
            ("builtin/property-override", json!({}), "at least one patch is required"),
            (
                "builtin/property-override",
                json!({"Patches": [{"Op": "eat"}]}),
                "invalid Patches[0]: unexpected Op \"eat\"",
            ),
            ("builtin/wasm", json!({}), "exactly one of VmConfig.Code.Local or VmConfig.Code.Remote must be set"),
        ] {
            let message = errors(name, arguments);
            assert!(
                message.starts_with(&format!("invalid EnvoyExtensions[0][{name}]: ")) && message.contains(expected),
                "{message}"
            );
        }
    }
}
