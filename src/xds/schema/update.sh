#!/usr/bin/env bash
# Regenerates envoy.binpb from Envoy's Go module. See README.md.
set -euo pipefail

module=github.com/envoyproxy/go-control-plane/envoy
version=v1.40.0

schema=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"

cp "$schema/extract.go" .
# Importing a Go package registers its descriptors.
{
    echo 'package main'
    sed -n 's/^envoy\(.*\)\.[^.]*$/\1/p' "$schema/roots.txt" | tr . / | sort -u | sed "s|.*|import _ \"$module&\"|"
} >imports.go
go mod init extract
go get "$module@$version"
go mod tidy
go run . "$schema/roots.txt" "$schema/envoy.binpb"
