//! Differential tests of proxy and gateway registration and discovery against Consul. See
//! [`crate::compare`].

use crate::compare::{Request, compare_requests};

const PROXIES: &[Request] = &[
    (
        "PUT",
        "/v1/agent/service/register",
        r#"{"Name":"web","Port":8080,"Connect":{"SidecarService":{"Checks":[{"Name":"c","TTL":"1h","Status":"passing"}]}}}"#,
    ),
    ("GET", "/v1/agent/service/web", ""),
    ("GET", "/v1/agent/service/web-sidecar-proxy", ""),
    ("GET", "/v1/agent/services?filter=Kind+%3D%3D+%22connect-proxy%22", ""),
    ("GET", "/v1/catalog/service/web", ""),
    ("GET", "/v1/catalog/connect/web", ""),
    ("GET", "/v1/catalog/connect/web-sidecar-proxy", ""),
    ("GET", "/v1/catalog/connect/", ""),
    ("GET", "/v1/health/connect/web", ""),
    ("GET", "/v1/health/connect/web?passing", ""),
    ("GET", "/v1/health/connect/nope", ""),
    // Register the service again without its sidecar, which stays registered.
    ("PUT", "/v1/agent/service/register", r#"{"Name":"web","Port":8081}"#),
    ("GET", "/v1/agent/services", ""),
    (
        "PUT",
        "/v1/agent/service/register",
        r#"{"Name":"web","Port":8082,"Tags":["v1"],"Meta":{"a":"b"},"Connect":{"SidecarService":{"Port":20000,"Checks":[{"Name":"c","TTL":"1h"}],"Proxy":{"Upstreams":[{"DestinationName":"db","LocalBindPort":9191},{"DestinationType":"prepared_query","DestinationName":"near","LocalBindPort":9192}]}}}}"#,
    ),
    ("GET", "/v1/agent/service/web-sidecar-proxy", ""),
    ("PUT", "/v1/agent/service/register", r#"{"Name":"native","Port":7000,"Connect":{"Native":true}}"#),
    ("GET", "/v1/agent/service/native", ""),
    ("GET", "/v1/catalog/connect/native", ""),
    ("GET", "/v1/health/connect/native", ""),
    ("PUT", "/v1/agent/service/deregister/web", ""),
    ("GET", "/v1/agent/services", ""),
    // A standalone proxy.
    (
        "PUT",
        "/v1/agent/service/register",
        r#"{"Kind":"connect-proxy","Name":"p","Port":1,"Proxy":{"DestinationServiceName":"db"}}"#,
    ),
    ("GET", "/v1/agent/service/p", ""),
    ("GET", "/v1/catalog/connect/db", ""),
    ("GET", "/v1/health/connect/db", ""),
    ("PUT", "/v1/agent/service/deregister/p", ""),
    ("GET", "/v1/health/connect/db", ""),
    // Invalid registrations.
    ("PUT", "/v1/agent/service/register", r#"{"Kind":"connect-proxy","Name":"p"}"#),
    (
        "PUT",
        "/v1/agent/service/register",
        r#"{"Kind":"connect-proxy","Name":"p","Port":1,"Connect":{"Native":true},"Proxy":{"DestinationServiceName":"db"}}"#,
    ),
    (
        "PUT",
        "/v1/agent/service/register",
        r#"{"Kind":"connect-proxy","Name":"p","Port":1,"Proxy":{"DestinationServiceName":"db","Upstreams":[{"DestinationName":"x"}]}}"#,
    ),
    (
        "PUT",
        "/v1/agent/service/register",
        r#"{"Kind":"connect-proxy","Name":"p","Port":1,"Proxy":{"DestinationServiceName":"db","Upstreams":[{"LocalBindPort":1}]}}"#,
    ),
    ("PUT", "/v1/agent/service/register", r#"{"Name":"x","Port":1,"Connect":{"SidecarService":{"ID":"y"}}}"#),
    (
        "PUT",
        "/v1/agent/service/register",
        r#"{"Name":"x","Port":1,"Connect":{"SidecarService":{"Connect":{"SidecarService":{}}}}}"#,
    ),
    ("PUT", "/v1/agent/service/register", r#"{"Kind":"mesh-gateway","Name":"gw"}"#),
    (
        "PUT",
        "/v1/agent/service/register",
        r#"{"Kind":"mesh-gateway","Name":"gw","Port":1,"Proxy":{"DestinationServiceName":"x"}}"#,
    ),
    // Prepared queries.
    ("PUT", "/v1/agent/service/register", r#"{"Name":"native","Port":7000,"Connect":{"Native":true}}"#),
    ("POST", "/v1/query", r#"{"Name":"mesh","Service":{"Service":"native","Connect":true}}"#),
    ("GET", "/v1/query/mesh/execute", ""),
    ("POST", "/v1/query", r#"{"Name":"plain","Service":{"Service":"native"}}"#),
    ("GET", "/v1/query/plain/execute?connect=true", ""),
    // Catalog registrations.
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"ext","Address":"10.0.0.9","Service":{"Kind":"connect-proxy","Service":"p","Port":9,"Proxy":{"DestinationServiceName":"api"}}}"#,
    ),
    ("GET", "/v1/catalog/connect/api", ""),
    ("GET", "/v1/health/connect/api", ""),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"ext","Address":"10.0.0.9","Service":{"Kind":"connect-proxy","Service":"p"}}"#,
    ),
    ("PUT", "/v1/catalog/deregister", r#"{"Node":"ext"}"#),
    ("GET", "/v1/catalog/connect/api", ""),
    // The authorize endpoint.
    (
        "POST",
        "/v1/agent/connect/authorize",
        r#"{"Target":"db","ClientCertURI":"spiffe://x.consul/ns/default/dc/dc1/svc/web","ClientCertSerial":"04"}"#,
    ),
    ("POST", "/v1/agent/connect/authorize", r#"{"Target":"db"}"#),
    (
        "POST",
        "/v1/agent/connect/authorize",
        r#"{"Target":"db","ClientCertURI":"spiffe://x.consul/agent/client/dc/dc1/id/n"}"#,
    ),
    ("POST", "/v1/agent/connect/authorize", "{}"),
    ("POST", "/v1/agent/connect/authorize", "{"),
    ("POST", "/v1/agent/connect/authorize", r#"{"Nope":1}"#),
    ("GET", "/v1/agent/connect/authorize", ""),
];

#[test]
fn proxy_responses_match_consul() {
    compare_requests(PROXIES);
}

/// Gateways and their linked services.
const GATEWAYS: &[Request] = &[
    ("GET", "/v1/catalog/gateway-services/", ""),
    ("GET", "/v1/catalog/gateway-services/in", ""),
    ("GET", "/v1/health/ingress/web", ""),
    ("GET", "/v1/health/ingress/", ""),
    ("GET", "/v1/internal/ui/gateway-services-nodes/", ""),
    ("GET", "/v1/internal/ui/gateway-services-nodes/in", ""),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"ext","Address":"10.0.0.9","Service":{"ID":"web-1","Service":"web","Port":80,"Tags":["a"]},"Check":{"Name":"c","ServiceID":"web-1","Status":"passing"}}"#,
    ),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"ext","Address":"10.0.0.9","Service":{"ID":"web-p","Service":"web-proxy","Kind":"connect-proxy","Port":81,"Proxy":{"DestinationServiceName":"web"}}}"#,
    ),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"ext","Address":"10.0.0.9","Service":{"ID":"db-1","Service":"db","Port":82}}"#,
    ),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"ext","Address":"10.0.0.9","Service":{"ID":"in-1","Service":"in","Kind":"ingress-gateway","Port":83}}"#,
    ),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"ext2","Address":"10.0.0.8","Service":{"ID":"out-1","Service":"out","Kind":"terminating-gateway","Port":84}}"#,
    ),
    ("PUT", "/v1/config", r#"{"Kind":"service-defaults","Name":"web","Protocol":"http"}"#),
    ("PUT", "/v1/config", r#"{"Kind":"service-defaults","Name":"ghost","Protocol":"http"}"#),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"ingress-gateway","Name":"in","Listeners":[{"Port":80,"Protocol":"http","Services":[{"Name":"*"}]},{"Port":81,"Services":[{"Name":"db"}]},{"Port":82,"Protocol":"http","Services":[{"Name":"ghost","Hosts":["a.b","c.d"]}]}]}"#,
    ),
    (
        "PUT",
        "/v1/config",
        r#"{"Kind":"terminating-gateway","Name":"out","Services":[{"Name":"db","CAFile":"a","SNI":"b"},{"Name":"gone"},{"Name":"*","CAFile":"w"}]}"#,
    ),
    ("GET", "/v1/catalog/gateway-services/in", ""),
    ("GET", "/v1/catalog/gateway-services/IN", ""),
    ("GET", "/v1/catalog/gateway-services/out", ""),
    ("GET", "/v1/catalog/gateway-services/none", ""),
    ("GET", "/v1/health/ingress/web", ""),
    ("GET", "/v1/health/ingress/db?passing", ""),
    ("GET", "/v1/health/ingress/ghost", ""),
    ("GET", "/v1/health/ingress/gone", ""),
    ("GET", "/v1/health/connect/web", ""),
    ("GET", "/v1/health/connect/db", ""),
    ("GET", "/v1/catalog/connect/web", ""),
    ("GET", "/v1/catalog/connect/db", ""),
    ("GET", "/v1/health/service/db", ""),
    ("GET", "/v1/internal/ui/gateway-services-nodes/in", ""),
    ("GET", "/v1/internal/ui/gateway-services-nodes/out", ""),
    ("GET", "/v1/internal/ui/gateway-services-nodes/none", ""),
    ("PUT", "/v1/catalog/register", r#"{"Node":"ext","Address":"10.0.0.9","Service":{"ID":"new-1","Service":"new"}}"#),
    ("GET", "/v1/catalog/gateway-services/out", ""),
    ("DELETE", "/v1/config/terminating-gateway/out", ""),
    ("GET", "/v1/catalog/gateway-services/out", ""),
    ("GET", "/v1/health/connect/db", ""),
];

#[test]
fn gateway_responses_match_consul() {
    compare_requests(GATEWAYS);
}
