//go:build lint

package catalog

import (
	"bytes"
	"encoding/json"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"fleet.example/fleet/core/cli/helpcodes"
)

// strictSchemas compiles the output of fleet help schema. Unlike the printed schemas, these allow no unknown field.
func strictSchemas(t *testing.T) map[string]*jsonschema.Schema {
	all := map[string]*jsonschema.Schema{}
	for _, schema := range helpcodes.Schemas() {
		page, err := helpcodes.SchemaTopic().SubtopicPage(schema.Name)
		if err != nil {
			t.Fatal(err)
		}

		page = strings.ReplaceAll(page, `"properties": {`, `"unevaluatedProperties": false, "properties": {`)
		doc, err := jsonschema.UnmarshalJSON(strings.NewReader(page))
		if err != nil {
			t.Fatal(err)
		}

		compiler := jsonschema.NewCompiler()
		if err := compiler.AddResource("urn:schema", doc); err != nil {
			t.Fatal(err)
		}

		if all[schema.Name], err = compiler.Compile("urn:schema"); err != nil {
			t.Fatal(err)
		}
	}

	return all
}

var startsDocument = regexp.MustCompile(`(?m)^\{`)

// documentsIn returns the JSON objects that start a line of a golden file.
func documentsIn(text []byte) (all []map[string]any) {
	for _, at := range startsDocument.FindAllIndex(text, -1) {
		var doc map[string]any
		if json.NewDecoder(bytes.NewReader(text[at[0]:])).Decode(&doc) == nil {
			all = append(all, doc)
		}
	}
	return all
}

func TestGoldenFilesMatchTheirSchemas(t *testing.T) {
	schemas := strictSchemas(t)
	seen := map[string]bool{}
	validate := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".golden" {
			return err
		}

		text, err := os.ReadFile(path)
		for _, doc := range documentsIn(text) {
			name, _ := doc["schema"].(string)
			if schemas[name] == nil {
				continue
			}
			seen[name] = true
			if err := schemas[name].Validate(doc); err != nil {
				t.Errorf("%s: Validate failed: %v", path, err)
			}
		}

		return err
	}

	for _, dir := range []string{"core", "agentd", "planed"} {
		if err := filepath.WalkDir(filepath.Join(root, dir), validate); err != nil {
			t.Fatal(err)
		}
	}

	for name := range schemas {
		if !seen[name] {
			t.Errorf("no golden file has a document of %s", name)
		}
	}
}
