// Package conformance tests whether a plugin behaves as fleet expects. There is one set of
// checks for each kind of plugin. The tests of fleet's own plugins and of vendors' plugins
// run these checks. `fleet plugin test PATH` runs them with the real plugin process.
//
// The functions return the results instead of failing a test, so that a program can
// print them. In a test:
//
//	for _, c := range conformance.Probe(ctx, p, env) {
//		t.Run(c.Name, func(t *testing.T) { c.Report(t) })
//	}
package conformance

import (
	"context"
	"fmt"
	"sync"
	"time"

	"fleet.example/fleet/plugins/sdk"
)

// Check is the result of one check.
type Check struct {
	Name    string // what was checked
	OK      bool
	Skipped bool   // the check cannot run here
	Detail  string // what is wrong, or why the check was skipped
}

// Reporter contains the methods of *testing.T that Report needs.
type Reporter interface {
	Helper()
	Error(args ...any)
	Skip(args ...any)
}

// Report reports the result to a test.
func (c Check) Report(t Reporter) {
	t.Helper()
	switch {
	case c.Skipped:
		t.Skip(c.Detail)
	case !c.OK:
		t.Error(c.Detail)
	}
}

// checkTimeout is the time limit for one check. Checks that change a machine get stepTimeout instead.
const (
	checkTimeout = 15 * time.Second
	stepTimeout  = 60 * time.Second
)

// respawnTimeout is how long a service manager may take to restart a crashed agent. launchd waits ten seconds.
const respawnTimeout = 30 * time.Second

// suite collects the results of the checks.
type suite struct {
	ctx     context.Context
	results []Check
}

type skipError string

func (s skipError) Error() string { return string(s) }

// runCheck runs one check with a deadline.
func (s *suite) runCheck(name string, f func(ctx context.Context) error) {
	s.runCheckWithTimeout(checkTimeout, name, f)
}

func (s *suite) runCheckWithTimeout(d time.Duration, name string, f func(ctx context.Context) error) {
	ctx, cancel := context.WithTimeout(s.ctx, d)
	defer cancel()

	c := Check{Name: name}
	switch err := f(ctx).(type) {
	case nil:
		c.OK = true
	case skipError:
		c.OK, c.Skipped, c.Detail = true, true, err.Error()
	default:
		c.Detail = err.Error()
	}

	s.results = append(s.results, c)
}

// auditingHost is a Host that counts a plugin's calls. It also rejects and records any command that is not allowed
// before the host key is confirmed (see sdk.PhaseUnconfirmed).
type auditingHost struct {
	sdk.Host
	pluginDesc sdk.Description
	phase      sdk.Phase

	mu             sync.Mutex
	callCount      int
	deniedCommands []string
}

func (h *auditingHost) countCall() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.callCount++
}

func (h *auditingHost) Facts(ctx context.Context) (sdk.Facts, error) {
	f, err := h.Host.Facts(ctx)
	f.Phase = h.phase
	return f, err
}

func (h *auditingHost) Run(ctx context.Context, c sdk.Command) (sdk.Result, error) {
	h.countCall()
	needsConfirmation := c.AsRoot || len(c.Stdin) > 0 || !h.pluginDesc.Allows(c.Argv)
	if h.phase == sdk.PhaseUnconfirmed && needsConfirmation {
		h.mu.Lock()
		h.deniedCommands = append(h.deniedCommands, fmt.Sprintf("%q", c.Argv))
		h.mu.Unlock()
		return sdk.Result{}, sdk.ErrDenied
	}
	return h.Host.Run(ctx, c)
}

func (h *auditingHost) Statfs(ctx context.Context, p string) (sdk.FSStat, error) {
	h.countCall()
	return h.Host.Statfs(ctx, p)
}

func (h *auditingHost) ReadFile(ctx context.Context, p string, limit int) ([]byte, bool, error) {
	h.countCall()
	return h.Host.ReadFile(ctx, p, limit)
}

func (h *auditingHost) Stat(ctx context.Context, p string) (sdk.FileInfo, error) {
	h.countCall()
	return h.Host.Stat(ctx, p)
}

// unreachableHost is a Host whose connection to the machine is lost. Only Facts still works.
type unreachableHost struct{ facts sdk.Facts }

func (u unreachableHost) Facts(context.Context) (sdk.Facts, error) { return u.facts, nil }

func (unreachableHost) Statfs(context.Context, string) (sdk.FSStat, error) {
	return sdk.FSStat{}, sdk.ErrUnreachable
}

func (unreachableHost) Run(context.Context, sdk.Command) (sdk.Result, error) {
	return sdk.Result{}, sdk.ErrUnreachable
}

func (unreachableHost) ReadFile(context.Context, string, int) ([]byte, bool, error) {
	return nil, false, sdk.ErrUnreachable
}

func (unreachableHost) Stat(context.Context, string) (sdk.FileInfo, error) {
	return sdk.FileInfo{}, sdk.ErrUnreachable
}

func (unreachableHost) Progress(context.Context, string) {}
