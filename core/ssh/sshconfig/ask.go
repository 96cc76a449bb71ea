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

// queryResult holds the output of ssh -G for a destination, along with ssh's defaults.
type queryResult struct {
	dump       dump
	defaults   *sshDefaults
	originText string
	warnings   []string // from ssh's standard error
}

// sshDefaults is the output of ssh -G without any configuration. Comparing it with the output for a host reveals
// which options the person set. It also records how the installed ssh expands % tokens.
type sshDefaults struct {
	dump dump
	// sshExpandsPaths is true if this ssh expands IdentityAgent and UserKnownHostsFile before
	// it prints them, as OpenSSH does since 8.4.
	sshExpandsPaths bool
	// supportsJumpToken is true if this ssh supports %j and includes it in %C.
	supportsJumpToken bool
}

// queryHost gets a host's configuration from the cache, or else by running ssh. If ssh's defaults are not cached,
// it runs ssh a second time to learn them. Set "show" if the answer is for display and must include the
// configured LogLevel.
func (r Resolver) queryHost(ctx context.Context, host string, f Flags, show bool) (*queryResult, error) {
	program, err := r.findSSH()
	if err != nil {
		return nil, err
	}

	seen := r.hashCacheInputs(program, host, f)
	if show && seen.setsLogLevel {
		seen.cacheKey, seen.whyNotCacheable = "", "the cached output of ssh -G does not contain the LogLevel"
	}

	if text, ok := r.Cache.get(seen.cacheKey); ok && seen.defaults != nil {
		text, warnings, _ := strings.Cut(text, "\x00")
		a := &queryResult{dump: parseDump(text), defaults: seen.defaults, originText: "from the cache", warnings: nonDebugLines(warnings)}
		a.dump.replaceValue("loglevel", seen.defaults.dump.firstValue("loglevel"))
		return a, nil
	}

	args := []string{"-G"}
	switch {
	case seen.cacheKey != "":
		args = append(args, "-vvv") // the debug log shows which files and conditions affect the result
	case r.Cache != nil && seen.defaultsCacheKey == "" && !show:
		args = append(args, "-v") // to learn the version of ssh, which queryDefaults needs
	}

	args = append(append(append(args, f.Args()...), "--"), host)
	run := r.runSSH
	if r.Terminal != nil && seen.mayRunMatchExec() {
		run = r.runSSHAtTerminal
	}

	whileNeeded, stop := ctx, func() {}
	if seen.mayRunMatchExec() {
		whileNeeded, stop = cancelWhenNotNeeded(ctx)
	}

	text, errOut, err := run(whileNeeded, program, args, host)
	stop()
	if err != nil && wasCanceledAsUnneeded(whileNeeded) {
		return nil, ErrConnNotNeeded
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

	a := &queryResult{dump: parseDump(text), defaults: seen.defaults, originText: "from ssh -G", warnings: nonDebugLines(errOut)}
	if seen.cacheKey != "" {
		a.dump.replaceValue("loglevel", seen.defaults.dump.firstValue("loglevel"))
		seen.whyNotCacheable = r.cacheOrExplainWhyNot(seen, r.hashCacheInputs(program, host, f), trace, a, text)
	}

	if r.Cache != nil && seen.whyNotCacheable != "" {
		a.originText += ", not cached: " + seen.whyNotCacheable
	}

	return a, nil
}

// cacheOrExplainWhyNot caches the output of ssh -G, provided that fleet can detect every change that would invalidate it.
// Otherwise it returns the reason for not caching it.
func (r Resolver) cacheOrExplainWhyNot(before, after *cacheInputs, t *debugTrace, a *queryResult, text string) string {
	switch {
	case after.cacheKey != before.cacheKey || !after.unchangedSince(before):
		return "a configuration file changed while ssh ran"
	case !before.areFilesOldEnough(r.Cache.now()):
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

	if why := before.describeTraceMismatch(t); why != "" {
		return why
	}
	if err := r.Cache.put(before.cacheKey, text+"\x00"+strings.Join(a.warnings, "\n")); err != nil {
		return err.Error()
	}

	return ""
}

// whyNotCacheable returns why this answer must not be cached, or "" if it can be. An answer is not cached if it may
// contain secrets, or if it depends on something that fleet cannot observe, such as the network.
func (r *queryResult) whyNotCacheable() string {
	cnames, host := r.dump.firstValue("canonicalizepermittedcnames"), r.dump.firstValue("hostname")
	switch {
	case r.dump.firstValue("canonicalizehostname") != "false", cnames != "" && !isNone(cnames):
		return "CanonicalizeHostname depends on the network"
	case strings.Contains(host, ":") && strings.Contains(host, "%"):
		return "the address names a network interface"
	case r.dump.has("setenv"):
		return "the configuration has SetEnv, whose values may be secret"
	}

	for _, w := range r.warnings {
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
func (r Resolver) queryDefaults(ctx context.Context, program string, seen *cacheInputs, version string) (*sshDefaults, error) {
	key := seen.defaultsCacheKey
	if key == "" && version != "" {
		seen.addToDigest("version", version)
		key = seen.digest()
		if text, ok := r.Cache.get(key); ok {
			return parseDefaults(text), nil
		}
	}

	probe := []string{"-G", "-F", "/dev/null", "-J", placeholderJump, "-o", "ControlPath=%C", "-o", "IdentityAgent=%%", "--", placeholderHost}
	text, _, err := r.runSSH(ctx, program, probe, placeholderHost)
	if _, ok := errors.AsType[*exec.ExitError](err); ok {
		// Try again without the extra options, because OpenSSH before 7.3 has neither -J nor IdentityAgent.
		text, _, err = r.runSSH(ctx, program, []string{"-G", "-F", "/dev/null", "--", placeholderHost}, placeholderHost)
	}
	if err != nil {
		return nil, err
	}

	r.Cache.put(key, text) // ignore the error: the next command simply runs ssh again
	return parseDefaults(text), nil
}

func parseDefaults(text string) *sshDefaults {
	d := parseDump(text)
	p := expander{localHost: localHost(), hostName: d.firstValue("hostname"), remoteUser: d.firstValue("user"), port: 22, lastJumpHost: placeholderJump}
	return &sshDefaults{dump: d.without("proxyjump", "controlpath", "identityagent"),
		sshExpandsPaths:   d.firstValue("identityagent") == "%",
		supportsJumpToken: d.firstValue("controlpath") == p.connectionHash(true)}
}

// runSSH runs ssh without a terminal, and returns its standard output and standard error.
func (r Resolver) runSSH(ctx context.Context, program string, args []string, host string) (out, errOut string, err error) {
	return sshInvocation{r.UserEnv, program, args, host}.run(ctx, queryTimeout, runInOwnProcessGroup)
}

// runSSHAtTerminal is like runSSH, but uses the terminal if there is one.
func (r Resolver) runSSHAtTerminal(ctx context.Context, program string, args []string, host string) (out, errOut string, err error) {
	if terminal := r.Terminal(); terminal != nil {
		return terminal.runSSH(ctx, sshInvocation{r.UserEnv, program, args, host})
	}
	return r.runSSH(ctx, program, args, host)
}

// runInOwnProcessGroup uses a separate process group, so that fleet can kill ssh together with any Match exec programs.
func runInOwnProcessGroup(cmd *exec.Cmd, _ *limitedBuffer) error {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return cmd.Run()
}

// stopSSH ends an ssh whose context is done.
func stopSSH(ctx context.Context, cmd *exec.Cmd) error {
	switch hasOwnGroup := cmd.SysProcAttr != nil; {
	case wasCanceledAsUnneeded(ctx):
		return terminateTree(cmd.Process.Pid)
	case hasOwnGroup:
		return killGroup(cmd)
	}
	return cmd.Process.Kill()
}

func killGroup(cmd *exec.Cmd) error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }

// sshInvocation is one call of ssh -G.
type sshInvocation struct {
	userEnv *UserEnv
	program string
	args    []string
	host    string
}

// runner starts ssh and waits for it.
type runner func(cmd *exec.Cmd, stderr *limitedBuffer) error

func (i sshInvocation) run(ctx context.Context, limit time.Duration, run runner) (out, errOut string, err error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	cmd := exec.CommandContext(ctx, i.program, i.args...)
	cmd.Args[0] = "ssh"
	if i.userEnv != nil {
		cmd.Env, cmd.Dir = i.userEnv.Environ, i.userEnv.Dir
	}
	cmd.Cancel = func() error { return stopSSH(ctx, cmd) }
	cmd.WaitDelay = time.Second
	stdout, stderr := &limitedBuffer{bytesLeft: maxOutputBytes, onFull: cancel}, &limitedBuffer{bytesLeft: maxOutputBytes}
	cmd.Stdout, cmd.Stderr = stdout, stderr

	err = run(cmd, stderr)
	if errors.Is(err, exec.ErrWaitDelay) { // ssh succeeded, but a browser or tunnel still holds its standard error
		err = nil
	}

	switch {
	case stdout.bytesLeft == 0:
		return "", "", fmt.Errorf("cannot resolve %s: ssh -G printed more than %d bytes", i.host, maxOutputBytes)
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return "", "", timeoutError(i.host, limit, stderr.String())
	case ctx.Err() != nil:
		return "", "", ctx.Err()
	case err != nil && strings.HasPrefix(stderr.String(), "No user exists for uid"):
		return "", "", errNoPasswdEntry
	case err != nil:
		f := fault.New(fault.Failure, "ssh_config", "cannot resolve %s: %s", i.host, errorFromStderr(stderr.String(), err.Error()))
		f.Err = err
		return "", "", f
	}
	return stdout.String(), stderr.String(), nil
}

// timeoutError returns the error for an ssh that did not finish, with the output of its Match exec programs.
func timeoutError(host string, limit time.Duration, stderr string) error {
	printed := ""
	if text := strings.Join(nonDebugLines(stderr), "; "); text != "" {
		printed = "; it printed: " + strings.ToValidUTF8(text[max(0, len(text)-maxQuotedBytes):], "")
	}
	return fault.New(fault.Failure, "ssh_config", "cannot resolve %s: ssh -G did not finish within %s%s", host, limit, printed).
		WithHint("if a Match exec program waits for you to log in, first run this command or ssh at a terminal")
}

// maxQuotedBytes is how many bytes of a program's last output timeoutError quotes.
const maxQuotedBytes = 2 << 10

// errorFromStderr extracts the error message from ssh's standard error. ssh may print the message and its file
// position on separate lines.
func errorFromStderr(stderr, fallback string) string {
	lines := nonDebugLines(stderr)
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
	bytesLeft int
	onFull    func()
}

func (l *limitedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := min(len(p), l.bytesLeft)
	l.buf.Write(p[:n])
	if l.bytesLeft -= n; l.bytesLeft == 0 && l.onFull != nil {
		l.onFull()
	}
	return len(p), nil
}

func (l *limitedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}
