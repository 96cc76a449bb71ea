package plugin_test

import (
	"bufio"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/tier"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/plugin"
	"fleet.example/fleet/core/plugin/localhost"
	"fleet.example/fleet/plugins/sdk"
)

func sha(b []byte) string {
	sum := sha256.Sum256(b)
	return hex.EncodeToString(sum[:])
}

func TestFirstPartyPluginRunsAndCleansUp(t *testing.T) { // R40, R41
	c, d := home(t)
	withOwn(t, d)
	ctx := timeoutContext(t, 30*time.Second)
	p, err := c.LaunchProbe(ctx, "host")
	if err != nil {
		t.Fatal(err)
	}

	if _, err := p.Probe(ctx, here(t)); err != nil {
		t.Error(err)
	}
	if n := processesOf(t, d); len(n) != 1 {
		t.Errorf("%d processes, want 1", len(n))
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}

	nothingLeft(t, d)
}

func TestConnectionWorksAfterTransportPluginEnds(t *testing.T) {
	c, d := home(t)
	withOwn(t, d)
	ctx := timeoutContext(t, 30*time.Second)

	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()

	tr, err := c.LaunchTransport(ctx, "direct", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer tr.Close()

	conn, _, err := tr.Dial(ctx, sdk.Target{Hop: sdk.Hop{Host: "127.0.0.1", Port: l.Addr().(*net.TCPAddr).Port}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()

	tr.Close()
	nothingLeft(t, d)
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()

	if _, err := far.Write([]byte("SSH-2.0-x\r\n")); err != nil {
		t.Fatal(err)
	}

	_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
	if line, err := bufio.NewReader(conn).ReadString('\n'); err != nil || line != "SSH-2.0-x\r\n" {
		t.Fatalf("read %q, %v after the plugin ended", line, err)
	}
}

// startFailures lists the plugins that fail while they are starting.
var startFailures = []struct{ way, code, says string }{
	{"hang", plugin.CodeSlow, "did not respond within"},
	{"deaf", plugin.CodeSlow, "did not respond within"},
	{"crash", plugin.CodeCrashed, "licence server not found"},
	{"exit", plugin.CodeCrashed, "configuration missing"},
	{"quiet", plugin.CodeCrashed, "printed no error"},
	{"garbage", plugin.CodeGarbled, "Welcome to Acme!"},
	{"flood", plugin.CodeGarbled, "not fleet's plugin protocol"},
	{"future", plugin.CodeTooNew, "99"},
	{"socket", plugin.CodeGarbled, ""},
}

func TestFailedStartGivesOneClearError(t *testing.T) { // R41
	for _, f := range startFailures {
		t.Run(f.way, func(t *testing.T) {
			t.Parallel()
			c, d := home(t)
			path := withBad(t, c, f.way)
			c.Timeouts.Start = 30 * time.Second
			if f.way == "hang" || f.way == "deaf" {
				c.Timeouts.Start = 5 * time.Second // short, but long enough for the plugin's process to start
			}
			_, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-"+f.way)
			clear(t, err, f.code, path, f.says)
			nothingLeft(t, d)
		})
	}
}

// clear() checks that an error is clear (R41). It must have the given code and a hint. Its
// message must be one line with the plugin's path and version, fleet's version and the given
// text.
func clear(t *testing.T, err error, code, path, says string) {
	t.Helper()
	if err == nil {
		t.Fatal("no error")
	}

	e, ok := errors.AsType[*fault.Error](err)
	if !ok {
		t.Fatalf("not a fault: %v", err)
	}
	if e.Code != code {
		t.Errorf("code %s, want %s: %v", e.Code, code, err)
	}

	for _, w := range []string{path, "version 6.6.6", "fleet 9.9.9", says} {
		if !strings.Contains(e.Msg, w) {
			t.Errorf("%q does not say %q", e.Msg, w)
		}
	}

	if strings.Contains(e.Msg, "\n") || len(e.Msg) > 1000 {
		t.Errorf("not one line: %q", e.Msg)
	}
	if e.Hint == "" {
		t.Errorf("no hint: %q", e.Msg)
	}
}

func TestFailedCallGivesOneClearError(t *testing.T) { // R41
	for _, f := range []struct{ way, code, says string }{
		{"call-hang", plugin.CodeSlow, "did not finish the call Probe"},
		{"call-crash", plugin.CodeCrashed, "nil licence"},
		{"call-kill", plugin.CodeCrashed, "signal: killed"},
	} {
		t.Run(f.way, func(t *testing.T) {
			t.Parallel()
			c, d := home(t)
			path := withBad(t, c, f.way)

			c.Timeouts.Call = 30 * time.Second
			if f.code == plugin.CodeSlow {
				c.Timeouts.Call = time.Second
			}

			p, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-"+f.way)
			if err != nil {
				t.Fatal(err)
			}

			_, err = p.Probe(context.Background(), here(t))
			clear(t, err, f.code, path, f.says)
			p.Close()
			nothingLeft(t, d)
		})
	}
}

// probeBad runs the misbehaving probe once, and ends its process.
func probeBad(t *testing.T, c *plugin.Catalog, way string) ([]sdk.Finding, error) {
	t.Helper()
	withBad(t, c, way)
	p, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-"+way)
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	return p.Probe(timeoutContext(t, 30*time.Second), here(t))
}

func TestInvalidFindingsCauseError(t *testing.T) { // R15
	c, d := home(t)
	if found, err := probeBad(t, c, "call-unlisted"); err == nil {
		t.Errorf("got %v, want an error", found)
	}
	nothingLeft(t, d)
}

func TestFindingWithBadTextStillBlocks(t *testing.T) { // R15
	c, _ := home(t)
	want := sdk.Finding{Code: "bad.thing", Severity: sdk.SeverityBlock, Detail: "\uFFFD[2Jx\uFFFD …", Remedy: "y"}
	if found, err := probeBad(t, c, "call-escape"); err != nil || len(found) != 1 || found[0] != want {
		t.Errorf("got %q, error %v; want %q", found, err, want)
	}
}

func TestUnconfirmedHostRunsOnlyListedCommands(t *testing.T) { // R2
	c, _ := home(t)
	withBad(t, c, "call-undescribed")
	p, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-call-undescribed")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	for phase, allowed := range map[sdk.Phase]bool{
		sdk.PhaseUnconfirmed: false, sdk.PhaseExamine: false, sdk.PhaseChange: true, sdk.PhaseResident: true, "": false,
	} {
		h := here(t)
		h.HostFacts.Phase = phase
		_, err := p.Probe(timeoutContext(t, 30*time.Second), h)
		if allowed != (err == nil) || !allowed && !errors.Is(err, sdk.ErrDenied) {
			t.Errorf("phase %q: %v", phase, err)
		}
	}
}

func TestPluginCannotReadStandardInput(t *testing.T) { // R41
	tier.NeedLinux(t)
	c, d := home(t)
	withBad(t, c, "eat")

	p, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-eat")
	if err != nil {
		t.Fatal(err)
	}

	in, err := os.Readlink(fmt.Sprintf("/proc/%d/fd/0", processesOf(t, d)[0]))
	ours, _ := os.Readlink("/proc/self/fd/0")
	if err != nil || in == ours && in != os.DevNull || in != os.DevNull {
		t.Errorf("its standard input is %s (%v), ours %s", in, err, ours)
	}

	p.Close()
	nothingLeft(t, d)
}

func TestChildProcessesEndWithPlugin(t *testing.T) { // R41
	c, d := home(t)
	withBad(t, c, "children")
	p, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-children")
	if err != nil {
		t.Fatal(err)
	}

	// The environment of a new process is empty until the kernel has loaded its program.
	if !programs.Await(30*time.Second, func() bool { return len(processesOf(t, d)) == 3 }) {
		t.Errorf("%d processes, want the plugin and two children", len(processesOf(t, d)))
	}

	p.Close()
	nothingLeft(t, d)
}

// victim runs a host process that starts plugins and then waits until the test kills it.
func victim() {
	d, kind, name, _ := cut4(os.Getenv(envVictim))
	c := catalogIn(d)
	ctx := context.Background()

	var err error
	switch kind {
	case "probe":
		_, err = c.LaunchProbe(ctx, name)
	case "service":
		_, err = c.LaunchServiceManager(ctx, name)
	case "transport":
		_, err = c.LaunchTransport(ctx, name, nil)
	case "starting":
		c.Timeouts.Start = time.Hour
		fmt.Println("up")
		_, err = c.LaunchProbe(ctx, name)
	case "calling":
		var p *plugin.Probe
		if p, err = c.LaunchProbe(ctx, name); err == nil {
			fmt.Println("up")
			f, _ := localhost.GatherFacts()
			_, err = p.Probe(ctx, &localhost.Host{HostFacts: f})
		}
	}
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}

	fmt.Println("up")
	time.Sleep(time.Hour)
}

func cut4(s string) (a, b, c, rest string) {
	f := append(strings.Split(s, "|"), "", "", "", "")
	return f[0], f[1], f[2], f[3]
}

func TestPluginsEndWhenHostIsKilled(t *testing.T) { // R41
	for _, v := range []struct{ kind, name string }{
		{"probe", "host"}, {"service", "systemd"}, {"transport", "direct"},
		{"probe", "bad-children"}, {"probe", "bad-eat"}, {"calling", "bad-call-hang"}, {"starting", "bad-hang"},
	} {
		t.Run(v.kind+" "+v.name, func(t *testing.T) {
			t.Parallel()
			c, d := home(t)
			if way, bad := strings.CutPrefix(v.name, "bad-"); bad {
				withBad(t, c, way)
			} else {
				withOwn(t, d)
			}

			cmd := exec.Command(os.Args[0])
			cmd.Env = append(os.Environ(), envVictim+"="+strings.Join([]string{d, v.kind, v.name}, "|"))
			out, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}

			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}

			line, _ := bufio.NewReader(out).ReadString('\n')
			for end := time.Now().Add(30 * time.Second); v.kind == "starting" && len(processesOf(t, d)) == 0 && time.Now().Before(end); {
				time.Sleep(10 * time.Millisecond)
			}

			if line != "up\n" || len(processesOf(t, d)) == 0 {
				t.Errorf("the host said %q and has processes %v", line, processesOf(t, d))
			}
			if err := cmd.Process.Kill(); err != nil {
				t.Fatal(err)
			}

			_ = cmd.Wait()
			if v.kind == "starting" {
				// This plugin died while it was starting, so it did not remove its directory.
				// The next start of any plugin removes the directory.
				withOwn(t, d)
				p, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "host")
				if err != nil {
					t.Fatal(err)
				}
				p.Close()
			}

			nothingLeft(t, d)
		})
	}
}

func TestAlteredPluginDoesNotRun(t *testing.T) { // R40
	c, d := home(t)
	path := withBad(t, c, "fine")
	f, err := os.OpenFile(path, os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}

	if _, err := f.Write([]byte{0}); err != nil {
		t.Fatal(err)
	}

	f.Close()
	_, err = c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-fine")
	clear(t, err, plugin.CodeAltered, path, "SHA-256")
	nothingLeft(t, d)
}

func TestPluginRunsFromPrivateCopy(t *testing.T) { // R40
	tier.NeedLinux(t)
	c, d := home(t)
	path := withBad(t, c, "fine")

	p, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-fine")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	exe, err := os.Readlink(fmt.Sprintf("/proc/%d/exe", processesOf(t, d)[0]))
	if err != nil || exe == path {
		t.Errorf("it runs from %s itself (%v), not from a private copy", exe, err)
	}
}

func TestPluginInheritsNoSecretVariables(t *testing.T) { // R40
	tier.NeedLinux(t)
	t.Setenv("SSH_AUTH_SOCK", "/tmp/agent")
	t.Setenv("ACME_PASSWORD", "hunter2")
	c, d := home(t)
	withBad(t, c, "fine")

	p, err := c.LaunchProbe(timeoutContext(t, 30*time.Second), "bad-fine")
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()

	env, err := os.ReadFile(fmt.Sprintf("/proc/%d/environ", processesOf(t, d)[0]))
	if err != nil || strings.Contains(string(env), "SSH_AUTH_SOCK") || strings.Contains(string(env), "hunter2") {
		t.Errorf("environment %q, %v", env, err)
	}
}

func TestMissingPluginErrorNamesDirectories(t *testing.T) { // R41
	c, d := home(t)
	_, err := c.LaunchServiceManager(timeoutContext(t, time.Second), "upstart")
	e, ok := errors.AsType[*fault.Error](err)
	if !ok || e.Code != plugin.CodeMissing {
		t.Fatalf("missing plugin: got %v, want plugin.CodeMissing", err)
	}
	for _, w := range []string{"fleet-service-upstart", "9.9.9", filepath.Join(d, "own"), filepath.Join(d, "mine")} {
		if !strings.Contains(e.Msg, w) {
			t.Errorf("%q does not say %q", e.Msg, w)
		}
	}
}

func TestPluginsCanStartConcurrently(t *testing.T) {
	c, d := home(t)
	withOwn(t, d)
	errs := make(chan error, 8)
	for range cap(errs) {
		go func() {
			ctx, cancel := context.WithTimeout(context.Background(), 60*time.Second)
			defer cancel()
			p, err := c.LaunchProbe(ctx, "host")
			if err == nil {
				_, err = p.Codes(ctx)
				err = errors.Join(err, p.Close())
			}
			errs <- err
		}()
	}

	for range cap(errs) {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	nothingLeft(t, d)
}
