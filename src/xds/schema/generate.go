// Writes envoy.txt, the field numbers of the messages of Envoy's API v3 that can be sent to it, from the published descriptors.
// Only wanted when Envoy has new fields:
//
//	go mod init generate && go mod tidy && go run . >envoy.txt
package main

import (
	"fmt"
	"sort"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	_ "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/config/trace/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/file/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/open_telemetry/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stream/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/clusters/aggregate/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/aws_lambda/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_authz/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/grpc_http1_bridge/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/grpc_stats/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/header_to_metadata/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/local_ratelimit/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/upstream_codec/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/wasm/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/http_inspector/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/original_dst/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/tls_inspector/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/connection_limit/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/ext_authz/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/sni_cluster/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/wasm/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/http/early_header_mutation/header_mutation/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/raw_buffer/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/upstreams/http/v3"
)

// What is sent by itself or as an Any; all that they hold follows.
var roots = []protoreflect.FullName{
	"envoy.config.listener.v3.Listener",
	"envoy.config.cluster.v3.Cluster",
	"envoy.config.route.v3.RouteConfiguration",
	"envoy.config.endpoint.v3.ClusterLoadAssignment",
	"envoy.config.trace.v3.DatadogConfig",
	"envoy.config.trace.v3.OpenTelemetryConfig",
	"envoy.config.trace.v3.ZipkinConfig",
	"envoy.extensions.access_loggers.file.v3.FileAccessLog",
	"envoy.extensions.access_loggers.open_telemetry.v3.OpenTelemetryAccessLogConfig",
	"envoy.extensions.access_loggers.stream.v3.StderrAccessLog",
	"envoy.extensions.access_loggers.stream.v3.StdoutAccessLog",
	"envoy.extensions.clusters.aggregate.v3.ClusterConfig",
	"envoy.extensions.filters.http.aws_lambda.v3.Config",
	"envoy.extensions.filters.http.ext_authz.v3.ExtAuthz",
	"envoy.extensions.filters.http.grpc_http1_bridge.v3.Config",
	"envoy.extensions.filters.http.grpc_stats.v3.FilterConfig",
	"envoy.extensions.filters.http.header_to_metadata.v3.Config",
	"envoy.extensions.filters.http.jwt_authn.v3.JwtAuthentication",
	"envoy.extensions.filters.http.jwt_authn.v3.PerRouteConfig",
	"envoy.extensions.filters.http.local_ratelimit.v3.LocalRateLimit",
	"envoy.extensions.filters.http.lua.v3.Lua",
	"envoy.extensions.filters.http.rbac.v3.RBAC",
	"envoy.extensions.filters.http.rbac.v3.RBACPerRoute",
	"envoy.extensions.filters.http.router.v3.Router",
	"envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec",
	"envoy.extensions.filters.http.wasm.v3.Wasm",
	"envoy.extensions.filters.listener.http_inspector.v3.HttpInspector",
	"envoy.extensions.filters.listener.original_dst.v3.OriginalDst",
	"envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector",
	"envoy.extensions.filters.network.connection_limit.v3.ConnectionLimit",
	"envoy.extensions.filters.network.ext_authz.v3.ExtAuthz",
	"envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager",
	"envoy.extensions.filters.network.rbac.v3.RBAC",
	"envoy.extensions.filters.network.sni_cluster.v3.SniCluster",
	"envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy",
	"envoy.extensions.filters.network.wasm.v3.Wasm",
	"envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation",
	"envoy.extensions.transport_sockets.raw_buffer.v3.RawBuffer",
	"envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext",
	"envoy.extensions.transport_sockets.tls.v3.SPIFFECertValidatorConfig",
	"envoy.extensions.transport_sockets.tls.v3.Secret",
	"envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext",
	"envoy.extensions.upstreams.http.v3.HttpProtocolOptions",
}

func main() {
	messages := map[string]protoreflect.MessageDescriptor{}
	enums := map[string]protoreflect.EnumDescriptor{}
	for _, root := range roots {
		found, err := protoregistry.GlobalFiles.FindDescriptorByName(root)
		if err != nil {
			panic(err)
		}
		visit(found.(protoreflect.MessageDescriptor), messages, enums)
	}
	for _, name := range sorted(messages) {
		fmt.Println("message", name)
		for _, field := range fields(messages[name]) {
			fmt.Println("", field.Number(), field.Name(), kind(field))
		}
	}
	for _, name := range sorted(enums) {
		fmt.Println("enum", name)
		for i := 0; i < enums[name].Values().Len(); i++ {
			value := enums[name].Values().Get(i)
			fmt.Println("", value.Number(), value.Name())
		}
	}
}

func visit(m protoreflect.MessageDescriptor, messages map[string]protoreflect.MessageDescriptor, enums map[string]protoreflect.EnumDescriptor) {
	name := string(m.FullName())
	// the encoder knows those of Google by heart
	if _, known := messages[name]; known || m.ParentFile().Package() == "google.protobuf" {
		return
	}
	if !m.IsMapEntry() {
		messages[name] = m
	}
	for _, field := range fields(m) {
		if field.Message() != nil {
			visit(field.Message(), messages, enums)
		}
		if field.Enum() != nil {
			enums[string(field.Enum().FullName())] = field.Enum()
		}
	}
}

// All that there are: users may hand in what is deprecated, and older versions want it. Expressions of CEL are compiled by those who send them, which nobody does here.
func fields(m protoreflect.MessageDescriptor) (kept []protoreflect.FieldDescriptor) {
	for i := 0; i < m.Fields().Len(); i++ {
		field := m.Fields().Get(i)
		isExpression := field.Message() != nil && field.Message().ParentFile().Package() == "google.api.expr.v1alpha1"
		if !isExpression {
			kept = append(kept, field)
		}
	}
	return kept
}

func kind(field protoreflect.FieldDescriptor) string {
	switch {
	case field.IsMap():
		return "map " + kind(field.MapKey()) + " " + kind(field.MapValue())
	case field.IsList():
		return "list " + single(field)
	}
	return single(field)
}

func single(field protoreflect.FieldDescriptor) string {
	if field.Message() != nil {
		return string(field.Message().FullName())
	}
	if field.Enum() != nil {
		return string(field.Enum().FullName())
	}
	return field.Kind().String()
}

func sorted[T any](all map[string]T) (names []string) {
	for name := range all {
		names = append(names, name)
	}
	sort.Strings(names)
	return names
}
