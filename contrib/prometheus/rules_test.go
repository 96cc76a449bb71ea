package prometheus

import (
	"bytes"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"fleet.example/fleet/contrib/bench/swarm"
	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/depot/server"
)

// promtool returns the path of promtool, which is a part of Prometheus. Without it, the
// test is skipped, or fails with FLEET_PROMTOOL=required.
func promtool(t *testing.T) string {
	t.Helper()
	path, err := exec.LookPath("promtool")
	if err != nil {
		if os.Getenv("FLEET_PROMTOOL") == "required" {
			t.Fatalf("finding promtool: got %v, want it installed, because FLEET_PROMTOOL=required", err)
		}
		t.Skip("promtool is not installed (Debian: package prometheus)")
	}
	return path
}

func run(t *testing.T, stdin []byte, name string, args ...string) {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Stdin = bytes.NewReader(stdin)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("promtool %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

func TestRulesPassPromtool(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	tool := promtool(t)
	run(t, nil, tool, "check", "rules", "--lint=all", "--lint-fatal", "fleet.rules.yml")
	run(t, nil, tool, "test", "rules", "fleet.rules.test.yml")
}

func TestRulesFireWithBucketLabelsOfPrometheus3(t *testing.T) {
	tier.BeforeRelease(t)
	tier.Slow(t)
	t.Parallel()
	tool := promtool(t)

	dir := t.TempDir()
	for _, name := range []string{"fleet.rules.yml", "fleet.rules.test.yml"} {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if name == "fleet.rules.test.yml" {
			b = regexp.MustCompile(`le="(\d+)"`).ReplaceAll(b, []byte(`le="$1.0"`))
		}
		if err := os.WriteFile(filepath.Join(dir, name), b, 0o600); err != nil {
			t.Fatal(err)
		}
	}

	run(t, nil, tool, "test", "rules", filepath.Join(dir, "fleet.rules.test.yml"))
}

func TestEveryRuleHasATest(t *testing.T) {
	t.Parallel()
	rules, err := os.ReadFile("fleet.rules.yml")
	if err != nil {
		t.Fatal(err)
	}

	tests, err := os.ReadFile("fleet.rules.test.yml")
	if err != nil {
		t.Fatal(err)
	}

	alerts := regexp.MustCompile(`(?m)- alert: (\w+)`).FindAllSubmatch(rules, -1)
	if len(alerts) == 0 {
		t.Fatal("fleet.rules.yml has no alerts")
	}

	for _, a := range alerts {
		if !regexp.MustCompile(`alertname: ` + string(a[1]) + `\n\s+exp_alerts:\n\s+- exp_labels`).Match(tests) {
			t.Errorf("no test expects %s to fire", a[1])
		}
	}

	for _, quiet := range []string{"FleetRetiringGateInUse", "FleetRotationLeftWide", "FleetClocksDiffer", "FleetCertificatesNotRenewed"} {
		if !bytes.Contains(tests, []byte("alertname: "+quiet+"}")) {
			t.Errorf("no test expects %s not to fire", quiet)
		}
	}
}

// exported returns the metrics of a plane.
func exported(t *testing.T) []byte {
	t.Helper()
	dir := t.TempDir()
	planed := filepath.Join(dir, "planed")

	err := programs.Build(dir, nil, "planed")
	if err != nil {
		t.Fatal(err)
	}

	gate := filepath.Join(dir, "gate")
	if out, err := exec.Command(planed, "gate", "new", gate).CombinedOutput(); err != nil {
		t.Fatalf("cannot create a gate token: %s", out)
	}

	p, err := swarm.Prepare(t.Context(), planed, filepath.Join(dir, "plane"), 2, "--gate-token-file", gate)
	if err != nil {
		t.Fatal(err)
	}

	if err := p.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { p.Kill() })

	return scrape(t, p.Metrics)
}

func exportedByDepot(t *testing.T) []byte {
	t.Helper()
	depot, err := server.Open(server.Config{
		DataDir: t.TempDir(), SignersFile: emptyFile(t), LimitBytes: 1 << 30, Log: slog.New(slog.DiscardHandler), Now: time.Now,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(depot.Close)

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	var wg sync.WaitGroup
	wg.Go(func() { depot.ServeMonitoring(t.Context(), listener, true) })
	t.Cleanup(wg.Wait)
	return scrape(t, listener.Addr().String())
}

func emptyFile(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "empty")
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func scrape(t *testing.T, address string) []byte {
	t.Helper()
	resp, err := http.Get("http://" + address + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	b, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("want the metrics, got status %d, %v: %s", resp.StatusCode, err, b)
	}

	return b
}

func TestRulesAndDashboardUseOnlyExportedMetrics(t *testing.T) {
	tier.Slow(t)
	t.Parallel()
	metrics, ofDepot := exported(t), exportedByDepot(t)

	names := map[string]bool{"fleet_machines_by_blocker": true} // exported only while a machine has a blocker
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (\w+) (\w+)$`).FindAllSubmatch(slices.Concat(metrics, ofDepot), -1) {
		names[string(m[1])] = true
		if string(m[2]) == "histogram" {
			for _, part := range []string{"_bucket", "_count", "_sum"} {
				names[string(m[1])+part] = true
			}
		}
	}

	rules, err := os.ReadFile("fleet.rules.yml")
	if err != nil {
		t.Fatal(err)
	}

	var unknown []string
	for _, name := range regexp.MustCompile(`\b(fleet|process|go)_\w+`).FindAllString(string(rules)+strings.Join(dashboardQueries(t), " "), -1) {
		if !names[name] && !slices.Contains(unknown, name) {
			unknown = append(unknown, name)
		}
	}

	if len(unknown) > 0 {
		t.Errorf("the rules or the dashboard use metrics that neither a plane nor a depot exports: %v", unknown)
	}

	for _, never := range regexp.MustCompile(`m_[a-z2-7]{26}|box-\d`).FindAll(metrics, -1) {
		t.Errorf("a metric names a machine: %s", never) // R18
	}

	if tool, err := exec.LookPath("promtool"); err == nil || os.Getenv("FLEET_PROMTOOL") == "required" {
		run(t, metrics, tool, "check", "metrics")
		run(t, ofDepot, tool, "check", "metrics")
	}
}
