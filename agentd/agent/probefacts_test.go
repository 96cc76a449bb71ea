package agent

import (
	"os"
	"testing"

	"fleet.example/fleet/core/protocol/wire"
)

func TestOnlyChangedFactsNeedWrite(t *testing.T) {
	const measured, unmeasured = `{"schema":"s","clock_offset_ms":20}`, `{"schema":"s","clock_offset_ms":null}`
	for name, c := range map[string]struct {
		file  string
		facts wire.AgentFacts
		want  bool
	}{
		"noise":            {measured, wire.AgentFacts{Schema: "s", ClockOffsetMS: new(-300.0)}, true},
		"never measured":   {unmeasured, wire.AgentFacts{Schema: "s"}, true},
		"first answer":     {unmeasured, wire.AgentFacts{Schema: "s", ClockOffsetMS: new(0.0)}, false},
		"clock has moved":  {measured, wire.AgentFacts{Schema: "s", ClockOffsetMS: new(1500.0)}, false},
		"credential error": {unmeasured, wire.AgentFacts{Schema: "s", CredentialWriteError: "full"}, false},
		"damaged file":     {`{"schema":`, wire.AgentFacts{Schema: "s"}, false},
	} {
		path := t.TempDir() + "/facts.json"
		if err := os.WriteFile(path, []byte(c.file), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := fileHasFacts(path, c.facts); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
