package api

import (
	"cmp"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/getkin/kin-openapi/openapi3"

	"fleet.example/fleet/contrib/test/knownvalues"
	"fleet.example/fleet/core/protocol/wire"
)

// schemas collects the JSON schemas of named structs. A field is required if Go always encodes it, unless
// it is in optionalInRequests.
type schemas openapi3.Schemas

// optionalInRequests has the fields for which the plane has a default.
var optionalInRequests = []string{"EventsRequest.machines", "EventsRequest.since"}

// schemaName returns the name that generated clients know. It must stay when the Go type is renamed.
func schemaName(t reflect.Type) string {
	if t == reflect.TypeFor[wire.MachineSortKey]() {
		return "MachinePlace"
	}
	return t.Name()
}

func (all schemas) of(t reflect.Type) *openapi3.SchemaRef {
	switch reflect.New(t).Interface().(type) {
	case *time.Time, *wire.Time, *wire.HashedTime, *wire.TimeText:
		return openapi3.NewDateTimeSchema().NewRef()
	case *[]byte:
		return openapi3.NewBytesSchema().WithNullable().NewRef()
	case *wire.Exact:
		return openapi3.NewOneOfSchema(openapi3.NewStringSchema(), openapi3.NewObjectSchema().WithProperty("b64", openapi3.NewBytesSchema())).NewRef()
	case *any, *json.RawMessage:
		return openapi3.NewSchema().NewRef()
	case json.Marshaler:
		panic("no schema for " + t.String() + ", which has its own encoding")
	}

	switch v := reflect.Zero(t); {
	case v.CanInt() || v.CanUint():
		return openapi3.NewInt64Schema().NewRef()
	case v.CanFloat():
		return openapi3.NewFloat64Schema().NewRef()
	}

	switch t.Kind() {
	case reflect.String:
		return openapi3.NewStringSchema().NewRef()
	case reflect.Bool:
		return openapi3.NewBoolSchema().NewRef()
	case reflect.Pointer:
		return all.of(t.Elem())
	case reflect.Slice:
		s := openapi3.NewArraySchema()
		s.Items = all.of(t.Elem())
		return s.NewRef()
	case reflect.Map:
		s := openapi3.NewObjectSchema()
		s.AdditionalProperties.Schema = all.of(t.Elem())
		return s.NewRef()
	}

	s := openapi3.NewObjectSchema()
	all.addFields(s, t)
	if t.Name() == "" {
		return s.NewRef()
	}

	all[schemaName(t)] = s.NewRef()
	return openapi3.NewSchemaRef("#/components/schemas/"+schemaName(t), s)
}

func (all schemas) addFields(s *openapi3.Schema, t reflect.Type) {
	for f := range t.Fields() {
		name, options, _ := strings.Cut(f.Tag.Get("json"), ",")
		if !f.IsExported() || name == "-" {
			continue
		}

		if f.Anonymous && name == "" {
			all.addFields(s, f.Type)
			continue
		}

		field := all.of(f.Type)
		if k := f.Type.Kind(); !strings.Contains(options, "omit") && (k == reflect.Pointer || k == reflect.Slice || k == reflect.Map) {
			if field.Ref != "" {
				field = (&openapi3.Schema{Type: field.Value.Type, AllOf: openapi3.SchemaRefs{field}}).NewRef()
			}
			field.Value.Nullable = true
		}

		name = cmp.Or(name, f.Name)
		s.Properties[name] = field
		if !strings.Contains(options, "omit") && !slices.Contains(optionalInRequests, t.Name()+"."+name) {
			s.Required = append(s.Required, name)
		}
		if values := knownvalues.Of(t.Name() + "." + name); values != nil {
			if field.Value.Items != nil {
				field = field.Value.Items
			}
			field.Value.Extensions = map[string]any{knownvalues.Keyword: values}
		}
	}
}
