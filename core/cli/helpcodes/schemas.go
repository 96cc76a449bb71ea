package helpcodes

import (
	_ "embed"
	"encoding/json"
	"strings"
	"sync"

	"fleet.example/fleet/core/command"
)

var (
	//go:embed schemas.txt
	schemaTable string
	//go:embed shapes.json
	shapesJSON string // a JSONSchema for each schema
)

// Schema describes one kind of document.
type Schema struct {
	Name, Summary string
	HasMachineRef bool // fleet adds the fields of wire.MachineRef
}

// Schemas returns all schemas, sorted by name.
func Schemas() (all []Schema) {
	for _, row := range parseTable(schemaTable) {
		all = append(all, Schema{row[0], row[1], row[2] == "machine"})
	}
	return all
}

// JSONSchema has the keywords of JSON Schema 2020-12 that fleet's documents need.
type JSONSchema struct {
	Dialect              string                 `json:"$schema,omitempty"`
	Title                string                 `json:"title,omitempty"`
	Description          string                 `json:"description,omitempty"`
	Types                []string               `json:"type,omitempty"` // empty for any value
	Const                string                 `json:"const,omitempty"`
	KnownValues          []string               `json:"x-extensible-enum,omitempty"` // unlike "enum", it allows new values
	Documents            []string               `json:"x-schemas,omitempty"`         // the schemas that the value can have
	Format               string                 `json:"format,omitempty"`
	Encoding             string                 `json:"contentEncoding,omitempty"`
	Required             []string               `json:"required,omitempty"`
	Properties           map[string]*JSONSchema `json:"properties,omitempty"`
	AdditionalProperties *JSONSchema            `json:"additionalProperties,omitempty"`
	Items                *JSONSchema            `json:"items,omitempty"`
}

// Shapes returns the JSON Schemas by name, without their titles. It parses them on first use, so that other commands
// start no slower. Callers must not change them.
var Shapes = sync.OnceValue(func() (all map[string]JSONSchema) {
	if err := json.Unmarshal([]byte(shapesJSON), &all); err != nil {
		panic(err) // a test generates the file
	}
	return all
})

// SchemaTopic returns the topic `fleet help schema`.
func SchemaTopic() command.Topic {
	return command.Topic{
		Name:    "schema",
		Summary: "the JSON Schema of each document",
		Text: `fleet help schema NAME prints a document's JSON Schema, and fleet help schema lists all names.
NAME is the value of the document's "schema" field, such as fleet.machine/v1, or just the middle
part, such as machine. Later versions may add fields, but never rename a field or change its
type. With --jsonl, list commands print one item per line.

Each field has a description. x-extensible-enum lists the known values of a state, kind or code;
later versions may add more, so handle unknown ones. If a field contains another document,
x-schemas lists the possible schemas.

Two kinds of line have no "schema" field: output-line, which has "stream", and result, which
has "exit".`,
		IndexRows:    func() [][2]string { return namesAndSummaries(schemaTable) },
		SubtopicPage: renderJSONSchema,
	}
}

func renderJSONSchema(name string) (string, error) {
	name = "fleet." + strings.TrimPrefix(name, "fleet.")
	if !strings.Contains(name, "/") {
		name += "/v1"
	}

	for _, schema := range Schemas() {
		if schema.Name != name {
			continue
		}
		shape := Shapes()[name]
		shape.Dialect = "https://json-schema.org/draft/2020-12/schema"
		shape.Title = name
		shape.Description = schema.Summary
		var page strings.Builder
		err := command.WriteJSON(&page, shape, true)
		return page.String(), err
	}

	return "", unknownNameError("schema", schemaTable, name)
}
