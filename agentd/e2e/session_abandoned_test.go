//go:build integration

package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"fleet.example/fleet/agentd/shim"
	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// failingOutput is an io.Writer that always fails.
type failingOutput struct{ err error }

func (f failingOutput) Write([]byte) (int, error) { return 0, f.err }

func TestAbandonedOutputIsForgotten(t *testing.T) { // R34
	t.Parallel()
	m, _, _ := installed(t)
	m.start()
	const runsOn, ends = "echo secret; exec sleep 600", "echo secret"

	for _, c := range []struct {
		name        string
		request     wire.SessionRequest
		script      string
		abandons    bool // as fleet exec does after a closed pipe
		isForgotten bool
	}{
		{name: "the pipe is closed", script: runsOn, abandons: true, isForgotten: true},
		{name: "the pipe is closed after the end", script: ends, abandons: true, isForgotten: true},
		{name: "named", request: wire.SessionRequest{Name: "kept"}, script: runsOn, abandons: true},
		{name: "the client only leaves", script: ends},
		{name: "nobody can return", request: wire.SessionRequest{HangUpOnDisconnect: true}, script: ends, isForgotten: true},
		{name: "ssh's window is closed", script: runsOn, isForgotten: true,
			request: wire.SessionRequest{HangUpOnDisconnect: true, PTY: &wire.PTY{Term: "xterm", Rows: 24, Cols: 80}}},
	} {
		t.Run(c.name, func(t *testing.T) {
			request, client := c.request, m.client()
			request.Argv = []string{"sh", "-c", c.script}
			id, _, err := client.RunSession(ctx(t), request, agentclient.Attachment{Stdout: failingOutput{syscall.EPIPE}})
			if err == nil {
				t.Fatal("the output was delivered")
			}

			if c.script == ends {
				m.awaitHostGone(id)
			}
			if c.abandons {
				if err := client.TerminateAndAbandon(ctx(t), id); err != nil && c.script == runsOn {
					t.Fatal(err)
				}
			}
			m.awaitHostGone(id)

			if c.isForgotten {
				m.waitFor("the output's deletion", func() bool { return len(m.spoolFiles(id)) == 0 })
				return
			}
			if err := shim.ForgetIfAbandoned(filepath.Join(m.data, "sessions", id)); err != nil { // agentd may not have looked yet
				t.Fatal(err)
			}
			if len(m.spoolFiles(id)) == 0 {
				t.Error("the output is gone")
			}
		})
	}
}

func TestRecordsOmitVariablesOfCommandLine(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	var out strings.Builder
	request := wire.SessionRequest{Argv: []string{"sh", "-c", "PASSWORD=hunter2 printenv PASSWORD"}}
	id, _, err := m.client().RunSession(ctx(t), request, agentclient.Attachment{Stdout: &out})
	if err != nil || out.String() != "hunter2\n" {
		t.Fatalf("got %q and error %v, want the command to get the value", &out, err)
	}

	for _, file := range []string{agentpath.ActivityFile, filepath.Join("sessions", id, "record")} {
		m.waitFor("the masked command in "+file, func() bool {
			content, _ := os.ReadFile(filepath.Join(m.data, file))
			return strings.Contains(string(content), "PASSWORD=*** printenv")
		})
	}
}
