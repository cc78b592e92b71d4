//! Builds clusters that invoke AWS Lambda functions instead of a service (`spec/mesh.md` 2.13).

use crate::clusters::single_endpoint;
use crate::listeners::typed_extension;
use crate::secrets;
use serde_json::{Value, json};
use std::sync::Arc;
use tribune_mesh::proxy_state::{Cluster, LambdaFunction};

/// Returns the function that a cluster invokes, if any.
pub fn function_for(cluster: &Cluster) -> Option<&Arc<LambdaFunction>> {
    cluster.targets.first()?.function.as_ref()
}

/// Builds a cluster that turns requests into Lambda invocations. The Lambda filter is an upstream
/// filter so that it runs last: the signature covers the path and headers, and a later change by a
/// route would invalidate it.
pub fn cluster(name: &str, cluster: &Cluster, function: &LambdaFunction) -> Value {
    // The China regions have their own domain.
    let end = if function.region.starts_with("cn-") { ".cn" } else { "" };
    let host = format!("lambda.{}.amazonaws.com{end}", function.region);
    let mut value = single_endpoint(name, "LOGICAL_DNS", cluster.connect_timeout, (&host, 443));
    value["dns_lookup_family"] = "V4_ONLY".into();
    value["transport_socket"] = secrets::external_tls(Some(&host), secrets::system_ca_bundle());
    let call = json!({
        "arn": function.arn,
        "payload_passthrough": function.payload_passthrough,
        "invocation_mode": if function.is_asynchronous { "ASYNCHRONOUS" } else { "SYNCHRONOUS" },
        "host_rewrite": host,
    });
    let send =
        typed_extension("envoy.filters.http.upstream_codec", "filters.http.upstream_codec.v3.UpstreamCodec", json!({}));
    let kind = "envoy.extensions.upstreams.http.v3.HttpProtocolOptions";
    value["typed_extension_protocol_options"] = json!({ kind: {
        "@type": format!("type.googleapis.com/{kind}"),
        "explicit_http_config": { "http_protocol_options": {} },
        "http_filters": [typed_extension("envoy.filters.http.aws_lambda", "filters.http.aws_lambda.v3.Config", call), send],
    } });
    value
}
