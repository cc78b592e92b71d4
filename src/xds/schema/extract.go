// Usage: extract ROOTS OUTPUT
//
// Writes a FileDescriptorSet with the messages named in ROOTS and the types that they use. Run it
// through update.sh.
package main

import (
	"os"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	pb "google.golang.org/protobuf/types/descriptorpb"
)

var (
	used    = map[string]bool{}     // by the full name of a type
	imports = map[string][]string{} // by the path of a file
	set     pb.FileDescriptorSet
)

func main() {
	for _, root := range strings.Fields(string(must(os.ReadFile(os.Args[1])))) {
		mark(must(protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(root))), "roots")
	}
	for _, path := range imports["roots"] {
		addFile(path)
	}
	must(0, os.WriteFile(os.Args[2], must(proto.MarshalOptions{Deterministic: true}.Marshal(&set)), 0o644))
}

// mark records that a file uses a type, and with it the enclosing type and the types of its fields.
func mark(d protoreflect.Descriptor, importer string) {
	path := d.ParentFile().Path()
	if path != importer && !slices.Contains(imports[importer], path) {
		imports[importer] = append(imports[importer], path)
	}
	if used[string(d.FullName())] {
		return
	}
	used[string(d.FullName())] = true
	if parent, ok := d.Parent().(protoreflect.MessageDescriptor); ok {
		mark(parent, path)
	}
	if message, ok := d.(protoreflect.MessageDescriptor); ok {
		for i := range message.Fields().Len() {
			if field := message.Fields().Get(i); field.Message() != nil {
				mark(field.Message(), path)
			} else if field.Enum() != nil {
				mark(field.Enum(), path)
			}
		}
	}
}

// addFile adds the used part of a file to the set, after the files that it imports.
func addFile(path string) {
	if slices.ContainsFunc(set.File, func(f *pb.FileDescriptorProto) bool { return f.GetName() == path }) {
		return
	}
	for _, dependency := range imports[path] {
		addFile(dependency)
	}
	full := protodesc.ToFileDescriptorProto(must(protoregistry.GlobalFiles.FindFileByPath(path)))
	file := &pb.FileDescriptorProto{Name: full.Name, Package: full.Package, Syntax: full.Syntax, Dependency: imports[path]}
	file.MessageType, file.EnumType = prune(full.GetPackage(), full.MessageType, full.EnumType)
	set.File = append(set.File, file)
}

// prune returns the used types of a scope, without the options that do not affect the encoding.
func prune(scope string, messages []*pb.DescriptorProto, enums []*pb.EnumDescriptorProto) ([]*pb.DescriptorProto, []*pb.EnumDescriptorProto) {
	enums = slices.DeleteFunc(enums, func(e *pb.EnumDescriptorProto) bool { return !used[scope+"."+e.GetName()] })
	for _, enum := range enums {
		if !enum.GetOptions().GetAllowAlias() {
			enum.Options = nil
		}
		for _, value := range enum.Value {
			value.Options = nil
		}
	}
	messages = slices.DeleteFunc(messages, func(m *pb.DescriptorProto) bool { return !used[scope+"."+m.GetName()] })
	for _, message := range messages {
		message.ReservedName, message.ReservedRange = nil, nil
		if !message.GetOptions().GetMapEntry() {
			message.Options = nil
		}
		for _, field := range message.Field {
			field.Options, field.JsonName = nil, nil
		}
		for _, oneof := range message.OneofDecl {
			oneof.Options = nil
		}
		message.NestedType, message.EnumType = prune(scope+"."+message.GetName(), message.NestedType, message.EnumType)
	}
	return messages, enums
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
