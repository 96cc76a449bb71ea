//go:build lint

package catalog

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/contrib/test/schemacheck"
	"fleet.example/fleet/core/cli/helpcodes"
)

func TestGoldenFilesMatchTheirSchemas(t *testing.T) {
	seen := map[string]bool{}
	validate := func(path string, _ fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".golden" {
			return err
		}

		text, err := os.ReadFile(path)
		for _, doc := range schemacheck.DocumentsIn(string(text)) {
			name := schemacheck.SchemaOf(doc)
			if name == "" {
				continue
			}
			seen[name] = true
			if err := schemacheck.Validate(doc); err != nil {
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

	for _, schema := range helpcodes.Schemas() {
		if !seen[schema.Name] {
			t.Errorf("no golden file has a document of %s", schema.Name)
		}
	}
}
