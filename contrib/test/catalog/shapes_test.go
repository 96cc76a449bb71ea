//go:build lint

package catalog

import (
	"cmp"
	"go/types"
	"reflect"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/core/cli/helpcodes"
)

// shaper turns Go types into JSON Schema, by the rules of encoding/json.
type shaper struct {
	t            *testing.T
	aboutMachine []types.Type // the types that fleet prints with phrase.WithMachineRef
	open         []types.Type // the types whose shapes are being made
	describer    *describer
	isPrinted    bool // fleet prints the current document, so its fields need descriptions
}

func shapeOf(kinds ...string) *helpcodes.JSONSchema { return &helpcodes.JSONSchema{Types: kinds} }

func base64Shape() *helpcodes.JSONSchema {
	return &helpcodes.JSONSchema{Types: []string{"string"}, Encoding: "base64"}
}

// ownEncoding returns the shape of a type that encodes itself, or nil for another type.
func (s *shaper) ownEncoding(t types.Type) *helpcodes.JSONSchema {
	has := func(method string) bool { return types.NewMethodSet(types.NewPointer(t)).Lookup(nil, method) != nil }
	switch name := types.TypeString(types.Unalias(t), (*types.Package).Name); {
	case slices.Contains([]string{"time.Time", "wire.Time", "wire.HashedTime"}, name):
		return &helpcodes.JSONSchema{Types: []string{"string"}, Format: "date-time"}
	case slices.Contains([]string{"wire.Exact", "wire.Bytes", "orderspec.FileName"}, name):
		exact := base64Shape()
		exact.Description = "The exact bytes. This object replaces the string if the text is not valid UTF-8."
		return &helpcodes.JSONSchema{Types: []string{"string", "object"}, Properties: map[string]*helpcodes.JSONSchema{"b64": exact}}
	case name == "json.RawMessage":
		return shapeOf()
	case name == "wire.TimeText", has("MarshalText"):
		return shapeOf("string")
	case has("MarshalJSON"):
		s.t.Errorf("no shape for %s, which has its own encoding", name)
	}

	return nil
}

// of returns the shape of a value. "omitted" means that nil is left out, and so never appears as null.
func (s *shaper) of(t types.Type, omitted bool) *helpcodes.JSONSchema {
	if own := s.ownEncoding(t); own != nil {
		return own
	}

	var shape *helpcodes.JSONSchema
	switch u := t.Underlying().(type) {
	case *types.Basic:
		kinds := map[types.BasicInfo]string{types.IsBoolean: "boolean", types.IsInteger: "integer", types.IsFloat: "number", types.IsString: "string"}
		return shapeOf(kinds[u.Info()&^types.IsUnsigned])
	case *types.Struct:
		return s.ofStruct(t)
	case *types.Array:
		return &helpcodes.JSONSchema{Types: []string{"array"}, Items: s.of(u.Elem(), false)}
	case *types.Pointer:
		shape = s.of(u.Elem(), true)
	case *types.Map:
		shape = &helpcodes.JSONSchema{Types: []string{"object"}, AdditionalProperties: s.of(u.Elem(), false)}
	case *types.Slice:
		shape = &helpcodes.JSONSchema{Types: []string{"array"}, Items: s.of(u.Elem(), false)}
		if types.Identical(u.Elem(), types.Typ[types.Byte]) {
			shape = base64Shape()
		}
	default:
		return shapeOf()
	}

	if !omitted && len(shape.Types) > 0 {
		shape.Types = append(shape.Types, "null")
	}

	return shape
}

func (s *shaper) ofStruct(t types.Type) *helpcodes.JSONSchema {
	shape := shapeOf("object")
	if slices.Contains(s.open, t) {
		return shape // the type contains itself
	}

	s.open = append(s.open, t)
	defer func() { s.open = s.open[:len(s.open)-1] }()

	shape.Properties = map[string]*helpcodes.JSONSchema{}
	if slices.Contains(s.aboutMachine, t) {
		shape.Properties = s.ofStruct(s.describer.lookUpType("wire.MachineRef")).Properties
	}

	fields := t.Underlying().(*types.Struct)
	for i := range fields.NumFields() {
		field := fields.Field(i)
		name, omitted := jsonTag(fields, i)
		switch {
		case field.Embedded() && name == "":
			s.embed(shape, field.Type())
		case field.Exported() && name != "-":
			name = cmp.Or(name, field.Name())
			shape.Properties[name] = s.of(field.Type(), omitted)
			for _, problem := range s.describer.annotate(shape.Properties[name], field) {
				if s.isPrinted {
					s.describer.report(field, problem)
				}
			}
			if !omitted {
				shape.Required = append(shape.Required, name)
			}
		}
	}

	slices.Sort(shape.Required)
	shape.Required = slices.Compact(shape.Required)
	return shape
}

// jsonTag returns the name in the tag of a struct's field, and whether JSON omits its zero value.
func jsonTag(fields *types.Struct, i int) (name string, omitted bool) {
	name, options, _ := strings.Cut(reflect.StructTag(fields.Tag(i)).Get("json"), ",")
	return name, strings.Contains(options, "omit")
}

func (s *shaper) embed(outer *helpcodes.JSONSchema, t types.Type) {
	inner := s.of(t, true)
	for name, field := range inner.Properties {
		outer.Properties[name] = cmp.Or(outer.Properties[name], field)
	}
	if _, canBeNil := t.(*types.Pointer); !canBeNil {
		outer.Required = append(outer.Required, inner.Required...)
	}
}

// union changes a so that it also accepts the values of b, and returns it. Either can be nil.
func union(a, b *helpcodes.JSONSchema) *helpcodes.JSONSchema {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}

	for _, kind := range b.Types {
		if !slices.Contains(a.Types, kind) {
			a.Types = append(a.Types, kind)
		}
	}

	a.Description = cmp.Or(a.Description, b.Description)
	a.KnownValues = sortedSet(a.KnownValues, b.KnownValues)
	a.Required = slices.DeleteFunc(a.Required, func(name string) bool { return !slices.Contains(b.Required, name) })
	if a.Properties == nil {
		a.Properties = b.Properties
	}

	for name, field := range b.Properties {
		a.Properties[name] = union(a.Properties[name], field)
	}

	a.Items = union(a.Items, b.Items)
	a.AdditionalProperties = union(a.AdditionalProperties, b.AdditionalProperties)
	return a
}
