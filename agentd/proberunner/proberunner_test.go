package proberunner

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/plugins/sdk"
)

// versionDir returns a directory with the real programs, like the directory of an installed
// version.
func versionDir(t testing.TB) string {
	t.Helper()
	d, err := os.MkdirTemp("/tmp", "fpv")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(d) })
	if err := programs.Plugins(d); err != nil {
		t.Fatal(err)
	}
	return d
}

func probe(t testing.TB, dir, data string, args ...string) (wire.ProbeResults, *exec.Cmd, error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()

	cmd := exec.CommandContext(ctx, filepath.Join(dir, "agentd-probes"), append([]string{"--data", data, "--json"}, args...)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr

	out, err := cmd.Output()
	if err != nil {
		return wire.ProbeResults{}, cmd, fmt.Errorf("%w: %s", err, stderr.String())
	}

	var doc wire.ProbeResults
	if err := json.Unmarshal(out, &doc); err != nil {
		t.Fatalf("json.Unmarshal(out, &doc) failed: %v, output %s", err, out)
	}

	return doc, cmd, nil
}

func TestRunsProbesInDirectoryOfExecutable(t *testing.T) { // R30, R40
	dir, data := versionDir(t), t.TempDir()
	runtime, err := os.MkdirTemp("/tmp", "fpr")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(runtime)

	put := func(name string, v any) {
		b, err := json.Marshal(v)
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(data, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	offset := -75000.0 // the plane's clock minus the machine's clock, in milliseconds
	put("service.json", wire.ServiceRecord{Schema: wire.SchemaService, InstallScope: "user", Manager: "launchd", Account: "dana", RuntimeDir: runtime})
	put("facts.json", wire.AgentFacts{Schema: wire.SchemaAgentFacts, ClockOffsetMS: &offset, CredentialWriteError: "disk quota exceeded"})

	doc, _, err := probe(t, dir, data)
	if err != nil {
		t.Fatal(err)
	}
	if doc.Schema != wire.SchemaFindings || len(doc.Probes) != 1 || doc.Probes[0].Name != "host" || !doc.Probes[0].OK {
		t.Fatalf("probe(dir, data): got %+v, want one successful probe named host", doc)
	}

	got := map[string]wire.Blocker{}
	for _, f := range doc.Probes[0].Findings {
		got[f.Code] = f
	}

	for code, detail := range map[string]string{
		"clock_skew":            "the machine's clock is 1m15s ahead of the plane's clock",
		"credential_unwritable": "the last attempt to store a credential failed: disk quota exceeded",
	} {
		f, ok := got[code]
		if !ok || f.Blocks() == (code == wire.CodeClockSkew) || f.Remedy == "" || detail != "" && f.Detail != detail {
			t.Errorf("%s: finding: got %+v, want the expected severity and detail, and a remedy", code, f)
		}
	}

	if _, blocked := got["login_bound_service"]; blocked || got["not_at_boot"].Severity != wire.SeverityWarn {
		t.Errorf("a job of launchd must cause only the warning not_at_boot: %+v", got)
	}
	if left, _ := os.ReadDir(runtime); len(left) != 0 {
		t.Errorf("left behind: %v", left)
	}

	t.Run("needs in the service record are checked", func(t *testing.T) {
		put("service.json", wire.ServiceRecord{Schema: wire.SchemaService, InstallScope: "user", Manager: "runit", Account: "dana", RuntimeDir: runtime,
			PersistenceNeeds: []string{sdk.NeedLogin}})
		doc, _, err := probe(t, dir, data)
		if err != nil || !slices.ContainsFunc(doc.Probes[0].Findings, func(b wire.Blocker) bool { return b.Code == "login_bound_service" }) {
			t.Errorf("probe(dir, data): got doc %+v, error %v; want the finding login_bound_service", doc, err)
		}
	})

	t.Run("fleet's own probe is not copied", func(t *testing.T) {
		kept, _ := filepath.Glob(filepath.Join(data, plugin.CacheDirName, "*"))
		if len(kept) != 1 || filepath.Ext(kept[0]) != ".source" {
			t.Errorf("want only the record of the verified program, got %v", kept)
		}
	})

	t.Run("an altered probe is reported as failed", func(t *testing.T) {
		f, err := os.OpenFile(filepath.Join(dir, "fleet-plugins"), os.O_APPEND|os.O_WRONLY, 0)
		if err != nil {
			t.Fatal(err)
		}

		if _, err := f.Write([]byte{0}); err != nil {
			t.Fatal(err)
		}

		f.Close()
		doc, _, err := probe(t, dir, data)
		if err != nil || len(doc.Probes) != 1 || doc.Probes[0].OK || doc.Probes[0].Error == "" {
			t.Errorf("probe(dir, data): got doc %+v, error %v; want one failed probe with an error", doc, err)
		}
	})

	t.Run("truncated facts are an error", func(t *testing.T) {
		if err := os.WriteFile(filepath.Join(data, "facts.json"), []byte(`{"schema":`), 0o600); err != nil {
			t.Fatal(err)
		}
		if doc, _, err := probe(t, dir, data); err == nil {
			t.Errorf("probe(dir, data): got %+v, want an error", doc)
		}
	})
}

func TestErrorsCannotControlTerminal(t *testing.T) {
	data := filepath.Join(t.TempDir(), "\x1b[31m")
	if err := errors.Join(os.Mkdir(data, 0o700), os.WriteFile(filepath.Join(data, agentpath.ServiceFile), []byte("{"), 0o600)); err != nil {
		t.Fatal(err)
	}
	var out, errOut strings.Builder
	exit := Main([]string{"agentd-probes", "--data", data}, "1.0.0", nil, &out, &errOut)
	if exit != 1 || !strings.Contains(errOut.String(), `\x1b[31m/service.json`) || strings.Contains(errOut.String(), "\x1b") {
		t.Errorf("exit code %d, %q", exit, errOut.String())
	}
}

// BenchmarkOneRun measures the CPU time of one run. agentd starts a run every five minutes.
// One run must use at most 0.25 s.
func BenchmarkOneRun(b *testing.B) {
	dir, data := versionDir(b), b.TempDir()
	var spent time.Duration
	for b.Loop() {
		_, cmd, err := probe(b, dir, data)
		if err != nil {
			b.Fatal(err)
		}
		// The total includes the CPU time of the plugins, because they are child processes that agentd-probes waits
		// for.
		u := cmd.ProcessState.SysUsage().(*syscall.Rusage)
		spent += time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}

	b.ReportMetric(float64(spent.Milliseconds())/float64(b.N), "cpu-ms/op")
}
