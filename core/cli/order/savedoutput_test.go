package order

import (
	"io"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/cli/support/batchcmd/follow"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/workstation/lookup"
)

func TestSavedOutputFailsUnlessStandardOutputIsComplete(t *testing.T) { // R39
	dump, err := os.Create(filepath.Join(t.TempDir(), "dump"))
	if err != nil {
		t.Fatal(err)
	}
	defer dump.Close()

	for name, c := range map[string]struct {
		missing *wire.MissingOutput
		want    string
	}{
		"no gap":                {},
		"gap":                   {&wire.MissingOutput{LostBytes: 1}, follow.CodeGaps},
		"gap in standard error": {&wire.MissingOutput{LostBytes: 1, StdoutComplete: true}, ""},
	} {
		call := &command.Call{Stdout: command.NewText(dump), Stderr: command.NewText(io.Discard)}
		call.Strict = true
		report := fanout.NewReport(&factory.Call{Call: call, Factory: new(factory.Factory)}, []lookup.Machine{{Name: "db"}}, fanout.Layout{})

		var result fanout.Result
		result.OutputMissing = c.missing
		report.Add(0, result)
		if err := checkSavedOutput(call, report); fault.CodeOf(err) != c.want {
			t.Errorf("%s: got %v, want code %q", name, err, c.want)
		}
	}
}
