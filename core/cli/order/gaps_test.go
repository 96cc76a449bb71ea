package order

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/command"
)

func TestGapFailsOnlyOutputThatIsData(t *testing.T) { // R39
	dir := t.TempDir()
	dump, dumpErr := os.Create(filepath.Join(dir, "dump"))
	reopened, reopenErr := os.Create(filepath.Join(dir, "dump"))
	log, logErr := os.Create(filepath.Join(dir, "log"))
	null, nullErr := os.Open(os.DevNull)
	reader, pipe, pipeErr := os.Pipe()
	if err := errors.Join(dumpErr, reopenErr, logErr, nullErr, pipeErr); err != nil {
		t.Fatal(err)
	}
	for _, file := range []*os.File{dump, reopened, log, null, reader, pipe} {
		t.Cleanup(func() { file.Close() })
	}

	for _, c := range []struct {
		name                  string
		stdout, stderr        *os.File
		unchecked, json, want bool
	}{
		{name: "a file", stdout: dump, stderr: pipe, want: true},
		{name: "a file and a log", stdout: dump, stderr: log, want: true},
		{name: "both streams in one file", stdout: dump, stderr: reopened},
		{name: "a pipe", stdout: pipe, stderr: log, want: true},
		{name: "both streams in one pipe", stdout: pipe, stderr: pipe},
		{name: "discarded", stdout: null, stderr: log},
		{name: "JSON", stdout: dump, stderr: log, json: true},
		{name: "--strict=false", stdout: dump, stderr: log, unchecked: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			call := &command.Call{Stdout: command.NewText(c.stdout), Stderr: command.NewText(c.stderr)}
			call.Unchecked = c.unchecked
			call.JSONLines = c.json
			if got := outputGapIsError(call); got != c.want {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}
