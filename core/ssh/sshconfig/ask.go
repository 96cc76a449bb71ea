package sshconfig

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"time"

	"fleet.example/fleet/core/fault"
)

const (
	// queryTimeout is the time limit for `ssh -G` without a Terminal. It allows for a slow Match exec.
	queryTimeout = 20 * time.Second
	// maxOutputBytes is how many bytes are read from each output stream of ssh -G.
	maxOutputBytes = 1 << 20
)

// answer holds the output of ssh -G for a destination, along with ssh's defaults.
type answer struct {
	dump     dump
	defaults *defaults
	origin   string
	warnings []string // from ssh's standard error
}

// defaults is the output of ssh -G without any configuration. Comparing it with the output for a host reveals
// which options the person set. It also records how the installed ssh expands % tokens.
type defaults struct {
	dump dump
	// expandsPaths is true if this ssh expands IdentityAgent and UserKnownHostsFile before
	// it prints them, as OpenSSH does since 8.4.
	expandsPaths bool
	// hasJumpToken is true if this ssh supports %j and includes it in %C.
	hasJumpToken bool
}

// queryHost gets a host's configuration from the cache, or else by running ssh. If ssh's defaults are not cached,
// it runs ssh a second time to learn them. Set "show" if the answer is for display and must include the
// configured LogLevel.
func (r Resolver) queryHost(ctx context.Context, host string, f Flags, show bool) (*answer, error) {
	program, err := r.findSSH()
	if err != nil {
		return nil, err
	}

	seen := r.readInputs(program, host, f)
	if show && seen.setsLogLevel {
		seen.key, seen.whyNotCacheable = "", "the cached output of ssh -G does not contain the LogLevel"
	}

	if text, ok := r.Cache.get(seen.key); ok && seen.defaults != nil {
		text, warnings, _ := strings.Cut(text, "\x00")
		a := &answer{dump: parseDump(text), defaults: seen.defaults, origin: "from the cache", warnings: problemLines(warnings)}
		a.dump.replace("loglevel", seen.defaults.dump.first("loglevel"))
		return a, nil
	}

	args := []string{"-G"}
	switch {
	case seen.key != "":
		args = append(args, "-vvv") // the debug log shows which files and conditions affect the result
	case r.Cache != nil && seen.programKey == "" && !show:
		args = append(args, "-v") // to learn the version of ssh, which queryDefaults needs
	}

	args = append(append(append(args, f.Args()...), "--"), host)
	run := r.run
	if r.Terminal != nil && seen.mayRunPrograms() {
		run = r.runAttended
	}

	whileNeeded, stop := ctx, func() {}
	if seen.mayRunPrograms() {
		whileNeeded, stop = cancelWhenNotNeeded(ctx)
	}

	text, errOut, err := run(whileNeeded, program, args, host)
	stop()
	if err != nil && isNotNeeded(whileNeeded) {
		return nil, ErrNotNeeded
	}
	if err != nil {
		return nil, err
	}

	trace := parseTrace(errOut)
	if seen.defaults == nil {
		if seen.defaults, err = r.queryDefaults(ctx, program, seen, trace.version); err != nil {
			return nil, err
		}
	}

	a := &answer{dump: parseDump(text), defaults: seen.defaults, origin: "from ssh -G", warnings: problemLines(errOut)}
	if seen.key != "" {
		a.dump.replace("loglevel", seen.defaults.dump.first("loglevel"))
		seen.whyNotCacheable = r.cacheAnswer(seen, r.readInputs(program, host, f), trace, a, text)
	}

	if r.Cache != nil && seen.whyNotCacheable != "" {
		a.origin += ", not cached: " + seen.whyNotCacheable
	}

	return a, nil
}

// cacheAnswer caches the output of ssh -G, provided that fleet can detect every change that would invalidate it.
// Otherwise it returns the reason for not caching it.
func (r Resolver) cacheAnswer(before, after *cacheInputs, t *debugTrace, a *answer, text string) string {
	switch {
	case after.key != before.key || !after.unchangedSince(before):
		return "a configuration file changed while ssh ran"
	case !before.areFilesStable(r.Cache.now()):
		return "a configuration file changed a moment ago"
	}

	if why := a.whyNotCacheable(); why != "" {
		return why
	}

	for i, name := range t.filesRead {
		var err error
		if t.filesRead[i], err = r.absPath(name); err != nil {
			return err.Error()
		}
	}

	if why := before.compareTrace(t); why != "" {
		return why
	}
	if err := r.Cache.put(before.key, text+"\x00"+strings.Join(a.warnings, "\n")); err != nil {
		return err.Error()
	}

	return ""
}

// whyNotCacheable returns why this answer must not be cached, or "" if it can be. An answer is not cached if it may
// contain secrets, or if it depends on something that fleet cannot observe, such as the network.
func (a *answer) whyNotCacheable() string {
	cnames, host := a.dump.first("canonicalizepermittedcnames"), a.dump.first("hostname")
	switch {
	case a.dump.first("canonicalizehostname") != "false", cnames != "" && !isNone(cnames):
		return "CanonicalizeHostname depends on the network"
	case strings.Contains(host, ":") && strings.Contains(host, "%"):
		return "the address names a network interface"
	case a.dump.has("setenv"):
		return "the configuration has SetEnv, whose values may be secret"
	}

	for _, w := range a.warnings {
		// A warning about a configuration line or a key file depends only on the known inputs, so it can be
		// cached with the answer. Other warnings may have causes that fleet cannot observe.
		if !strings.Contains(w, " line ") && !strings.Contains(w, "Identity file") {
			return "ssh printed a warning"
		}
	}

	return ""
}

// Arbitrary names that queryDefaults passes to ssh as the host and the jump host.
const (
	placeholderHost = "host"
	placeholderJump = "jump"
)

// queryDefaults runs ssh -G without a configuration file and caches the answer. It passes a few options that
// reveal how this ssh handles tokens. If ssh is a wrapper script, the program behind it could change
// unnoticed, so the cache key also includes the version that ssh reports.
func (r Resolver) queryDefaults(ctx context.Context, program string, seen *cacheInputs, version string) (*defaults, error) {
	key := seen.programKey
	if key == "" && version != "" {
		seen.addToDigest("version", version)
		key = seen.digest()
		if text, ok := r.Cache.get(key); ok {
			return parseDefaults(text), nil
		}
	}

	probe := []string{"-G", "-F", "/dev/null", "-J", placeholderJump, "-o", "ControlPath=%C", "-o", "IdentityAgent=%%", "--", placeholderHost}
	text, _, err := r.run(ctx, program, probe, placeholderHost)
	if exit := new(exec.ExitError); errors.As(err, &exit) {
		// Try again without the extra options, because OpenSSH before 7.3 has neither -J nor IdentityAgent.
		text, _, err = r.run(ctx, program, []string{"-G", "-F", "/dev/null", "--", placeholderHost}, placeholderHost)
	}
	if err != nil {
		return nil, err
	}

	r.Cache.put(key, text) // ignore the error: the next command simply runs ssh again
	return parseDefaults(text), nil
}

func parseDefaults(text string) *defaults {
	d := parseDump(text)
	p := expander{localHost: localHost(), hostName: d.first("hostname"), userName: d.first("user"), port: 22, jump: placeholderJump}
	return &defaults{dump: d.without("proxyjump", "controlpath", "identityagent"),
		expandsPaths: d.first("identityagent") == "%",
		hasJumpToken: d.first("controlpath") == p.connectionHash(true)}
}

// run runs ssh without a terminal, and returns its standard output and standard error.
func (r Resolver) run(ctx context.Context, program string, args []string, host string) (out, errOut string, err error) {
	return query{r.UserEnv, program, args, host}.run(ctx, queryTimeout, runUnattended)
}

// runAttended is like run, but uses the terminal if there is one.
func (r Resolver) runAttended(ctx context.Context, program string, args []string, host string) (out, errOut string, err error) {
	if terminal := r.Terminal(); terminal != nil {
		return terminal.run(ctx, query{r.UserEnv, program, args, host})
	}
	return r.run(ctx, program, args, host)
}

// runUnattended uses a separate process group, so that fleet can kill ssh together with any Match exec programs.
func runUnattended(cmd *exec.Cmd, _ *limitedBuffer) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return cmd.Run()
}

// stopSSH ends an ssh whose context is done.
func stopSSH(ctx context.Context, cmd *exec.Cmd) error {
	switch hasOwnGroup := cmd.SysProcAttr != nil; {
	case isNotNeeded(ctx):
		return terminateTree(cmd.Process.Pid)
	case hasOwnGroup:
		return killGroup(cmd)
	}
	return cmd.Process.Kill()
}

func killGroup(cmd *exec.Cmd) error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }

// query is one call of ssh -G.
type query struct {
	userEnv *UserEnv
	program string
	args    []string
	host    string
}

// runner starts ssh and waits for it.
type runner func(cmd *exec.Cmd, stderr *limitedBuffer) error

func (q query) run(ctx context.Context, limit time.Duration, run runner) (out, errOut string, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	cmd := exec.CommandContext(ctx, q.program, q.args...)
	cmd.Args[0] = "ssh"
	if q.userEnv != nil {
		cmd.Env, cmd.Dir = q.userEnv.Environ, q.userEnv.Dir
	}
	cmd.Cancel = func() error { return stopSSH(ctx, cmd) }
	cmd.WaitDelay = time.Second
	stdout, stderr := &limitedBuffer{remaining: maxOutputBytes, onFull: cancel}, &limitedBuffer{remaining: maxOutputBytes}
	cmd.Stdout, cmd.Stderr = stdout, stderr

	err = run(cmd, stderr)
	if errors.Is(err, exec.ErrWaitDelay) { // ssh succeeded, but a browser or tunnel still holds its standard error
		err = nil
	}

	switch {
	case stdout.remaining == 0:
		return "", "", fmt.Errorf("cannot resolve %s: ssh -G printed more than %d bytes", q.host, maxOutputBytes)
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return "", "", timeoutError(q.host, limit, stderr.String())
	case ctx.Err() != nil:
		return "", "", ctx.Err()
	case err != nil && strings.HasPrefix(stderr.String(), "No user exists for uid"):
		return "", "", errNoAccount
	case err != nil:
		f := fault.New(fault.Failure, "ssh_config", "cannot resolve %s: %s", q.host, errorMessage(stderr.String(), err.Error()))
		f.Err = err
		return "", "", f
	}
	return stdout.String(), stderr.String(), nil
}

// timeoutError returns the error for an ssh that did not finish, with the output of its Match exec programs.
func timeoutError(host string, limit time.Duration, stderr string) error {
	printed := ""
	if text := strings.Join(problemLines(stderr), "; "); text != "" {
		printed = "; it printed: " + strings.ToValidUTF8(text[max(0, len(text)-maxQuotedBytes):], "")
	}
	return fault.New(fault.Failure, "ssh_config", "cannot resolve %s: ssh -G did not finish within %s%s", host, limit, printed).
		WithHint("if a Match exec program waits for you to log in, first run this command or ssh at a terminal")
}

// maxQuotedBytes is how many bytes of a program's last output timeoutError quotes.
const maxQuotedBytes = 2 << 10

// errorMessage extracts the error message from ssh's standard error. ssh may print the message and its file
// position on separate lines.
func errorMessage(stderr, fallback string) string {
	lines := problemLines(stderr)
	switch n := len(lines); {
	case n == 0:
		return fallback
	case n > maxErrorLines:
		lines = append(lines[:maxErrorLines], fmt.Sprintf("and %d more", n-maxErrorLines))
	}
	return strings.Join(lines, "; ")
}

// maxErrorLines is how many lines of ssh's output are quoted in an error.
const maxErrorLines = 4

// limitedBuffer is a writer that stores bytes up to a limit and drops the rest. On reaching the limit, it calls
// onFull(), if set.
type limitedBuffer struct {
	mu        sync.Mutex
	buf       bytes.Buffer
	remaining int
	onFull    func()
}

func (l *limitedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := min(len(p), l.remaining)
	l.buf.Write(p[:n])
	if l.remaining -= n; l.remaining == 0 && l.onFull != nil {
		l.onFull()
	}
	return len(p), nil
}

func (l *limitedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}
