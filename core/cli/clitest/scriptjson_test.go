//go:build integration

package clitest

import (
	"fmt"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"fleet.example/fleet/contrib/test/schemacheck"
)

// validatingT is a testscript.T that validates all JSON that a script's commands print. testscript has no hook for
// that, so it reads the script's log.
type validatingT struct{ *testing.T }

func (t validatingT) Run(name string, script func(testscript.T)) {
	t.T.Run(name, func(t *testing.T) { script(validatingT{t}) })
}

// Verbose makes testscript keep the log of the phases that have passed.
func (validatingT) Verbose() bool { return true }

func (t validatingT) Log(args ...any) {
	log := fmt.Sprint(args...)
	for step := range strings.SplitSeq(log, "\n> ") {
		line, output, _ := strings.Cut(step, "\n")
		words := strings.Fields(line)
		if !strings.Contains(line, "exec ") && !strings.HasPrefix(line, "until ") {
			continue
		}
		if strings.Contains(line, "exec sh ") { // a pipeline may have reshaped the lines
			words = nil
		}
		if err := schemacheck.Output(words, output); err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}

	if lastPhase := strings.LastIndex(log, "\n# "); lastPhase >= 0 && !testing.Verbose() {
		log = log[lastPhase:]
	}
	t.T.Log(log)
}
