package plugin_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/plugin"
)

// lineChannel passes on each line that is written to it.
type lineChannel chan string

func (c lineChannel) Write(line []byte) (int, error) {
	c <- string(line)
	return len(line), nil
}

func TestStderrIsLoggedApartAndLimited(t *testing.T) {
	c, _ := home(t)
	withBad(t, c, "call-chatty")
	lines, log := make(lineChannel, 20_000), &programs.Output{}
	c.PluginStderr, c.Log = lines, hclog.New(&hclog.LoggerOptions{Output: log, Level: hclog.Debug})

	ctx := timeoutContext(t, time.Minute)
	p, err := c.LaunchProbe(ctx, "bad-call-chatty")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	if _, err := p.Probe(ctx, here(t)); err != nil {
		t.Fatal(err)
	}

	var got []string
	for last := ""; !strings.Contains(last, "discarded"); got = append(got, last) {
		select {
		case last = <-lines:
		case <-ctx.Done():
			t.Fatalf("got %d lines, but no note about the limit", len(got))
		}
	}

	if first := got[0]; !strings.HasPrefix(first, "fleet-probe-bad-call-chatty: ") || !strings.Contains(first, "password") || strings.Contains(first, "\x1b") {
		t.Errorf("the first line is %q", first)
	}
	if len(got) > 2100 || strings.Contains(log.String(), "password") {
		t.Errorf("got %d lines, and the log %s", len(got), log.String())
	}
}

func TestFinalStderrReachesOnlyTheLocalLog(t *testing.T) {
	c, _ := home(t)
	local, agentLog := &programs.Output{}, &programs.Output{}
	c.PluginStderr = local
	c.Log = hclog.New(&hclog.LoggerOptions{Output: agentLog, Level: hclog.Info})

	_, err := probeBad(t, c, "call-exit")
	if err == nil || !strings.HasSuffix(err.Error(), `licence expired"`) {
		t.Errorf("got %v, want an error that quotes the last line before the debug record", err)
	}

	for text, isLocal := range map[string]bool{"licence expired": true, "password": true, "leaving": false} {
		if strings.Contains(local.String(), text) != isLocal {
			t.Errorf("want %q in the local log: %v; got:\n%s", text, isLocal, local)
		}
		if strings.Contains(agentLog.String(), text) {
			t.Errorf("the agent's log has %q:\n%s", text, agentLog)
		}
	}
}

func TestFullStderrLogStartsOver(t *testing.T) {
	log := plugin.StderrLog{AgentDataDir: t.TempDir()}
	file := filepath.Join(log.AgentDataDir, "log", "plugins.log")
	if err := os.Mkdir(filepath.Dir(file), 0o700); err != nil {
		t.Fatal(err)
	}

	for _, line := range []string{strings.Repeat("x", 1<<20) + "\n", "one\n", "two\n"} {
		if _, err := log.Write([]byte(line)); err != nil {
			t.Fatal(err)
		}
	}

	if got, _ := os.ReadFile(file); len(got) > 100 || strings.Count(string(got), "\n") != 2 {
		t.Errorf("got %.200q, want the last two lines", got)
	}
}
