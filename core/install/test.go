package install

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/artifact"
	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
	"fleet.example/fleet/plugins/logind"
	"fleet.example/fleet/plugins/sdk"
)

// ProbeRunner runs the person's probe plugins on a host. It returns the findings, keyed by probe name.
type ProbeRunner func(ctx context.Context, h *hostshell.PluginHost) (map[string][]sdk.Finding, error)

// TestHost checks whether an install would succeed. It changes nothing and pins nothing. Before the host key is
// confirmed, it runs only fleet's built-in probes and the commands that plugins have declared in advance (R2).
func (e *Env) TestHost(
	ctx context.Context, hostArg string, flags sshconfig.Flags, by ssh.HostKeyOptions, scope string, probes ProbeRunner,
) (*wire.InstallTestResult, error) {
	doc := &wire.InstallTestResult{Schema: wire.SchemaTest, SSHHost: hostArg, Steps: []wire.InstallStep{}}
	own := *e
	t := &hostTester{Env: &own, result: doc, jumpKeyCheckStart: time.Now()}
	own.OnJumpHostKey = t.recordJumpHost

	conn, err := t.testConnect(ctx, hostArg, flags, by)
	if err != nil {
		return doc, err
	}
	defer conn.Close()

	facts, err := t.testPlatform(ctx, conn, scope)
	if err != nil {
		return doc, err
	}

	scope = cmp.Or(scope, steps.DefaultScope(facts))
	h := hostshell.NewPluginHost(conn, facts)
	if conn.WasPinned {
		h.Phase = sdk.PhaseExamine
	}

	h.Scope = sdk.Scope(scope)
	sites, err := findInstallLocations(ctx, conn, facts, "")
	if err != nil {
		return doc, err
	}

	dirs, err := sites.DirsFor(scope)
	if err != nil {
		t.addFailedStep("home", time.Now(), err)
	}

	h.DataDir = dirs.Data
	t.account = facts.User
	t.testSFTP(ctx, conn)
	t.testServiceManagers(ctx, conn, h, facts, dirs)
	t.testSELinux(ctx, conn, scope)
	t.testFapolicyd(ctx, conn, dirs)
	t.runProbes(ctx, h, probes)
	t.testArtifact(ctx, h, facts)
	t.testSocketForwarding(ctx, conn, dirs)

	doc.OK = true
	var failed []string
	for _, s := range doc.Steps {
		if s.Status == wire.StepFailed {
			doc.OK = false
			failed = append(failed, s.Name)
		}
	}

	if !doc.OK {
		return doc, fault.New(fault.Refused, "test_failed", "an install on %s would fail: %s", hostArg, strings.Join(failed, ", "))
	}

	return doc, nil
}

// hostTester collects the results of Env.TestHost, step by step.
type hostTester struct {
	*Env
	result            *wire.InstallTestResult
	account           string
	jumpKeyCheckStart time.Time // start time of the next "jump-host-key" step
}

func (t *hostTester) addStep(name, status string, begin time.Time, detail, remedy string) {
	s := wire.InstallStep{Name: name, Status: status, DurationMS: time.Since(begin).Milliseconds(), Detail: detail, Remedy: remedy}
	t.result.Steps = append(t.result.Steps, s)
	t.OnStep(s)
}

func (t *hostTester) addFailedStep(name string, begin time.Time, err error) {
	f := fault.Of(err)
	t.addStep(name, wire.StepFailed, begin, f.Msg, f.Hint)
}

// recordJumpHost records a step for a jump host. An unconfirmed jump host key ends the test, because fleet must not log
// in to such a host (R2).
func (t *hostTester) recordJumpHost(m hostkey.SeenKey, by string, err error) {
	begin := t.jumpKeyCheckStart
	t.jumpKeyCheckStart = time.Now()
	d := jumpHostToWire(m, by, err)
	t.result.JumpHosts = append(t.result.JumpHosts, d)

	detail := m.DisplayAddress + ": " + d.HostKey.Type + " " + d.HostKey.Fingerprint
	if err == nil {
		detail += ", " + d.KeyConfirmedBy
	}

	for _, ev := range m.KnownHostsEvidence {
		detail += "; " + ev.String()
	}
	if err == nil {
		t.addStep("jump-host-key", wire.StepOK, begin, detail, "")
		return
	}

	f := fault.Of(err)
	t.addStep("jump-host-key", wire.StepFailed, begin, detail+"; "+f.Msg, f.Hint)
}

func (t *hostTester) testConnect(ctx context.Context, hostArg string, flags sshconfig.Flags, by ssh.HostKeyOptions) (*ssh.Conn, error) {
	begin := time.Now()
	by.SkipPinning = true // do not save the host key
	conn, err := t.Connect(ctx, hostArg, flags, &by)
	if n := len(t.result.JumpHosts); err != nil && n > 0 && t.result.JumpHosts[n-1].KeyConfirmedBy == "" {
		t.addStep("connect", wire.StepFailed, begin, "not tried, because jump host "+t.result.JumpHosts[n-1].Host+" failed", "")
		return nil, err
	}
	if err != nil {
		t.addFailedStep("connect", begin, err)
		return nil, err
	}

	t.addStep("connect", wire.StepOK, begin, conn.Config.String(), "")
	t.result.HostKey, t.result.HostKeyPinned = hostKeyToWire(conn.SeenHostKey()), conn.WasPinned
	detail := t.result.HostKey.Type + " " + t.result.HostKey.Fingerprint
	if conn.WasPinned {
		t.addStep("host-key", wire.StepOK, begin, detail+", pinned", "")
		return conn, nil
	}

	for _, ev := range conn.KnownHostsEvidence {
		detail += "; " + ev.String()
	}

	if len(by.Fingerprints) > 0 || by.TrustSource != "" {
		how, err := t.DecideHostKey(ctx, conn.SeenHostKey(), by)
		if err == nil {
			t.addStep("host-key", wire.StepOK, begin, detail+", confirmed by "+how+", not pinned yet", "")
			return conn, nil
		}
		if fault.Of(err).Code != "host_key_unknown" {
			t.addFailedStep("host-key", begin, err)
			conn.Close()
			return nil, err
		}
	}

	t.addStep("host-key", wire.StepWarn, begin, detail+"; not confirmed yet", "compare the fingerprint with the one on the host, and then run "+
		hostshell.CommandLine(slices.Concat([]string{"fleet", "install", hostArg}, flags.Args(), []string{"--fingerprint", t.result.HostKey.Fingerprint})))
	return conn, nil
}

func (t *hostTester) testPlatform(ctx context.Context, conn *ssh.Conn, scope string) (*hostshell.Facts, error) {
	begin := time.Now()
	asks := []hostshell.ExtraFact{hostshell.CheckGitVersion}
	if scope == agentpath.ScopeSystem {
		asks = append(asks, hostshell.CheckPasswordlessSudo)
	}

	f, err := conn.CollectFacts(ctx, asks...)
	if err == nil && installsSystemWide(scope, f) {
		scope = agentpath.ScopeSystem
		err = useSystemDirDiskFacts(ctx, conn, f)
	}
	if err != nil {
		t.addFailedStep("platform", begin, err)
		return nil, err
	}

	if err := checkPlatform(f, scope); err != nil {
		t.addFailedStep("platform", begin, err)
	} else {
		t.addStep("platform", wire.StepOK, begin, fmt.Sprintf("%s, %s, process 1 is %s", f, f.OSRelease["PRETTY_NAME"], f.InitProcess), "")
	}

	if f.GOOS == "" {
		return nil, f.CheckSupported()
	}

	t.addStep("shell", wire.StepOK, begin, path.Base(f.Shell)+", script round trip "+f.RoundTrip.Round(time.Millisecond).String(), "")
	if off := f.ClockOffset; off > f.RoundTrip+2*time.Second || -off > f.RoundTrip+2*time.Second {
		t.addStep("clock", wire.StepWarn, begin, fmt.Sprintf("the machine's clock is off by about %s", off.Round(time.Second)),
			"set the clock, or run an NTP client on the machine")
	}

	if f.GitVersion != "" {
		t.addStep("git", wire.StepOK, begin, f.GitVersion, "")
	} else {
		t.addStep("git", wire.StepWarn, begin, "git is not installed", "install git on the machine if workspaces need repositories")
	}

	return f, nil
}

// installsSystemWide reports whether an install would use the system scope, which is the default for root.
func installsSystemWide(scope string, f *hostshell.Facts) bool {
	if scope == "" {
		return f.UID == 0
	}
	return scope == agentpath.ScopeSystem
}

func (t *hostTester) testSFTP(ctx context.Context, conn *ssh.Conn) {
	begin := time.Now()
	err := conn.CheckSFTP(ctx)
	f := fault.Of(err)
	switch {
	case err == nil:
		t.addStep("sftp", wire.StepOK, begin, "", "")
	case f.Code == "sessions_exhausted":
		t.addStep("sftp", wire.StepWarn, begin, "the server allows only one session per connection, so uploads share it with the shell commands",
			"set MaxSessions to 10, the default, for faster uploads")
	default:
		t.addStep("sftp", wire.StepWarn, begin, "no SFTP ("+f.Msg+"), so uploads use cat", "")
	}
}

func (t *hostTester) testServiceManagers(ctx context.Context, conn *ssh.Conn, h *hostshell.PluginHost, facts *hostshell.Facts, dirs agentpath.Dirs) {
	best, scope := 0, string(h.Scope)
	var unwritable error // the result of steps.CheckServiceWritable for the best service manager
	managers := t.ListManagers(facts.GOOS, facts.GOARCH)
	why := managers.RefusedWithReasons

	begin := time.Now()
	for _, name := range managers.UsableNames {
		begin := time.Now()
		m, err := t.LaunchManager(ctx, name)
		if err != nil {
			t.addStep("service-"+name, wire.StepWarn, begin, err.Error(), "")
			why = append(why, name+": "+err.Error())
			continue
		}

		d, err := m.Detect(ctx, h.ForPlugin(m.Description()))
		switch {
		case err != nil:
			t.addStep("service-"+name, wire.StepWarn, begin, err.Error(), "")
			why = append(why, name+": "+err.Error())
		case osservice.UnusableReason(d, scope) != "":
			t.addStep("service-"+name, wire.StepSkipped, begin, osservice.UnusableReason(d, scope), "")
			why = append(why, name+": "+osservice.UnusableReason(d, scope))
		default:
			if d.Score > best {
				best = d.Score
				unwritable = steps.CheckServiceWritable(ctx, conn, h, m, dirs, d.Details)
			}
			t.addStep("service-"+name, wire.StepOK, begin, fmt.Sprintf("%s (score %d)", d.Reason, d.Score), "")
			if d.Linger && scope == agentpath.ScopeUser {
				t.testLinger(ctx, m, h)
			}
		}

		t.CloseManager(m)
	}

	if ctx.Err() != nil { // an interrupt makes plugins fail
		t.addFailedStep("service", begin, ctx.Err())
	} else if best == 0 {
		t.addFailedStep("service", begin, osservice.NoManagerError(scope, why, steps.UserScopeHint))
	} else if unwritable != nil {
		t.addFailedStep("service", begin, unwritable)
	}
}

func (t *hostTester) testLinger(ctx context.Context, m osservice.ManagerPlugin, h *hostshell.PluginHost) {
	begin := time.Now()
	l, err := m.Linger(ctx, h.ForPlugin(m.Description()),
		osservice.AgentSpec(agentpath.Dirs{Data: h.DataDir, Runtime: h.DataDir}, string(h.Scope), t.account), false)
	switch {
	case errors.Is(err, sdk.ErrUnsupported):
	case err != nil:
		t.addStep("linger", wire.StepWarn, begin, "cannot check whether lingering is enabled: "+err.Error(), "")
	case l.Enabled:
		t.addStep("linger", wire.StepOK, begin, "on", "")
	case logind.HomeNeedsLogin(ctx, h):
		t.addStep("linger", wire.StepWarn, begin, logind.LockedHomeDetail, "")
	default:
		t.addStep("linger", wire.StepOK, begin, "off; fleet install turns it on if the account has permission", "")
	}
}

func (t *hostTester) runProbes(ctx context.Context, h *hostshell.PluginHost, run ProbeRunner) {
	begin := time.Now()
	found, err := run(ctx, h)
	if err != nil {
		t.addStep("probes", wire.StepWarn, begin, err.Error(), "")
	}

	n := 0
	for probe, list := range found {
		for _, f := range list {
			n++
			detail := f.Detail
			if f.Severity != sdk.SeverityWarn { // a blocker is shown as a warning too, because the install would succeed
				detail += "; the machine will not accept work until this is fixed"
			}
			t.addStep(f.Code, wire.StepWarn, begin, detail, fault.SuggestedBy("the probe "+probe, f.Remedy))
		}
	}
	if err == nil && n == 0 {
		t.addStep("probes", wire.StepOK, begin, "no blockers", "")
	}
}

func (t *hostTester) testArtifact(ctx context.Context, h *hostshell.PluginHost, facts *hostshell.Facts) {
	begin := time.Now()
	f, err := h.Facts(ctx)
	if err != nil {
		t.addFailedStep("artifact", begin, err)
		return
	}

	a, err := t.ArtifactComposer.StockArtifact(f.OS, f.Arch)
	if err != nil {
		t.addFailedStep("artifact", begin, err)
		return
	}

	detail := fmt.Sprintf("%s, %.1f MiB, signed by %s", a.Manifest.Version, float64(a.Manifest.Archive.Size)/(1<<20), a.SignedBy)
	full := artifact.CheckSpace(facts.ExistingBaseDir, facts.FreeKiB, facts.FreeInodes)
	if h.Phase == sdk.PhaseUnconfirmed {
		if full != nil {
			t.addFailedStep("artifact", begin, full)
			return
		}
		t.addStep("artifact", wire.StepOK, begin, detail, "")
		return
	}

	ok, err := steps.IsVersionIntact(ctx, h, h.DataDir, a)
	switch {
	case err != nil:
		t.addFailedStep("artifact", begin, err)
	case ok:
		t.addStep("artifact", wire.StepOK, begin, detail+"; already on the machine", "")
	case full != nil:
		t.addFailedStep("artifact", begin, full)
	default:
		t.addStep("artifact", wire.StepOK, begin, detail+"; not on the machine yet", "")
	}
}
