package plugin

import (
	"testing"

	"fleet.example/fleet/contrib/test/golden"
	"fleet.example/fleet/core/plugin/lock"
	"fleet.example/fleet/plugins/sdk"
)

func TestDocumentsMatchGoldenFiles(t *testing.T) {
	golden.Documents(t, map[string]any{
		"plugins":      ListDoc{Schema: SchemaPlugins},
		"plugin-test":  TestDoc{Schema: schemaPluginTest},
		"plugins-lock": lock.Lock{Schema: lock.Schema},
		"plugin":       sdk.Description{Schema: sdk.SchemaDescription},
	})
}
