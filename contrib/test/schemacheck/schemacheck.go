// Package schemacheck validates the JSON that tests see against the output of fleet help schema. Unlike the printed
// schemas, it allows no unknown field, so that a field cannot reach users without being in a schema.
package schemacheck

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"fleet.example/fleet/core/cli/helpcodes"
)

// Document is a decoded JSON object.
type Document = map[string]any

// schema is one of fleet's schemas. Compiling is slow, so it happens on first use.
type schema struct {
	shape    helpcodes.JSONSchema
	compiled func() (*jsonschema.Schema, error)
}

// schemas returns all schemas by name.
var schemas = sync.OnceValue(func() map[string]*schema {
	all := map[string]*schema{}
	for name, shape := range helpcodes.Shapes() {
		all[name] = &schema{shape, sync.OnceValues(func() (*jsonschema.Schema, error) { return compile(name) })}
	}
	return all
})

func compile(name string) (*jsonschema.Schema, error) {
	page, err := helpcodes.SchemaTopic().SubtopicPage(name)
	if err != nil {
		return nil, err
	}

	page = strings.ReplaceAll(page, `"properties": {`, `"unevaluatedProperties": false, "properties": {`)
	doc, err := jsonschema.UnmarshalJSON(strings.NewReader(page))
	if err != nil {
		return nil, err
	}

	compiler := jsonschema.NewCompiler()
	if err := compiler.AddResource("urn:schema", doc); err != nil {
		return nil, err
	}

	return compiler.Compile("urn:schema")
}

var startsDocument = regexp.MustCompile(`(?m)^\{`)

// DocumentsIn returns the JSON objects that start a line of a text.
func DocumentsIn(text string) (all []Document) {
	for _, at := range startsDocument.FindAllStringIndex(text, -1) {
		var doc Document
		if json.NewDecoder(strings.NewReader(text[at[0]:])).Decode(&doc) == nil {
			all = append(all, doc)
		}
	}
	return all
}

// SchemaOf returns the name of a document's schema, or "" if it has none of fleet's.
func SchemaOf(doc Document) string {
	name, _ := doc["schema"].(string)
	switch {
	case schemas()[name] != nil:
		return name
	case name != "", doc["machine_id"] == nil:
		return ""
	case doc["stream"] != nil:
		return "fleet.output-line/v1"
	case doc["ok"] != nil && doc["exit"] != nil:
		return "fleet.result/v1"
	}
	return ""
}

// Output validates what a command line has printed. With --jsonl, a line without a schema must be an item of some list.
// Without that flag, such a line may be a remote command's output, and is ignored.
func Output(args []string, text string) error {
	var errs []error
	for _, doc := range DocumentsIn(text) {
		if SchemaOf(doc) != "" {
			errs = append(errs, Validate(doc))
		} else if slices.Contains(args, "--jsonl") && !isListItem(doc) {
			errs = append(errs, fmt.Errorf("no schema describes the line %v", doc))
		}
	}
	return errors.Join(errs...)
}

// Validate validates a document for which SchemaOf is not "", and the documents in its results.
func Validate(doc Document) error {
	name := SchemaOf(doc)
	compiled, err := schemas()[name].compiled()
	if err != nil {
		return err
	}
	if err := compiled.Validate(doc); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	errs := []error{validateNested(doc)}
	results, _ := doc["results"].([]any)
	for _, result := range results {
		result, _ := result.(Document)
		errs = append(errs, validateNested(result))
	}
	return errors.Join(errs...)
}

// validateNested validates the field "document" of a result.
func validateNested(result Document) error {
	nested, _ := result["document"].(Document)
	name := SchemaOf(nested)
	if name == "" {
		return nil
	}

	if !slices.Contains(schemas()["fleet.result/v1"].shape.Properties["document"].Documents, name) {
		return fmt.Errorf("fleet.result/v1 does not list %s as a schema of its document", name)
	}
	return Validate(nested)
}

// isListItem reports whether a list at the top level of some document accepts the item.
func isListItem(item Document) bool {
	for _, s := range schemas() {
		for name, field := range s.shape.Properties {
			if field.Items == nil || !hasFieldsOf(field.Items, item) {
				continue
			}
			if compiled, err := s.compiled(); err == nil && compiled.Properties[name].Items2020.Validate(item) == nil {
				return true
			}
		}
	}
	return false
}

func hasFieldsOf(shape *helpcodes.JSONSchema, doc Document) bool {
	for name := range doc {
		if shape.Properties[name] == nil {
			return false
		}
	}
	return true
}
