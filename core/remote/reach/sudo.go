package reach

import (
	"context"
	"net"
	"strings"
	"time"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/mux"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/ssh"
	"fleet.example/fleet/core/ssh/hostkey"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/sudo"
)

// SudoHostOf returns the end of a route, with its pinned key if there is one.
func SudoHostOf(c *factory.Call, route *sshconfig.Chain) (sudo.Host, error) {
	host := sudo.Host{Login: route.Target.String()}
	state, err := c.Factory.Dirs.State()
	if err != nil {
		return host, err
	}
	hostKeyIDs := ssh.HostKeyIDs(route)
	pins, err := hostkey.OpenStore(state).OwnAndTeamPins(hostKeyIDs[len(hostKeyIDs)-1])
	if len(pins) > 0 {
		host.KeyFingerprint = pins[0].Fingerprint
	}
	return host, err
}

// SelectedPinnedSudoHosts returns the pinned hosts that the command reaches through sudo. Each machine reports its own
// errors later.
func SelectedPinnedSudoHosts(ctx context.Context, c *factory.Call) (hosts []sudo.Host) {
	resolver := c.Factory.SSHResolver()
	for _, m := range fanout.SelectedMachines(ctx) {
		if m.Link == nil || !m.Link.UsesSudo() {
			continue
		}
		route, err := m.Link.ResolveChain(ctx, resolver)
		if err != nil {
			continue
		}
		if host, err := SudoHostOf(c, route); err == nil && host.KeyFingerprint != "" {
			hosts = append(hosts, host)
		}
	}

	return hosts
}

// logInThroughSudo connects before the first use, because only now can the person be asked. Later the terminal may belong
// to a session.
func (t *linkedTarget) logInThroughSudo(ctx context.Context) {
	t.mayPromptForSudo = true
	_, err := t.Token(ctx, false)
	t.mayPromptForSudo = false
	if code := fault.CodeOf(err); code != "agent_down" && code != "stopped" { // StartOrStopAgent needs no agent
		t.earlyLoginErr = err
	}
}

// sendWithSudo sends a request to the mux, and repeats it with the password if sudo asks for one.
func (t *linkedTarget) sendWithSudo(ctx context.Context, h mux.Hello) (conn net.Conn, a *mux.Answer, err error) {
	try := func(password *wire.SudoPassword) (err error) {
		h.SudoPassword = password
		attempt, finish := t.applySudoLoginTimeout(ctx)
		conn, a, err = t.sendToMux(attempt, h)
		return finish(err)
	}

	err = try(nil)
	if h.Sudo && fault.CodeOf(err) == wire.CodeAuthFailed {
		f := fault.Of(err)
		return nil, nil, f.WithHint("%s",
			strings.TrimSpace("you must log in to this machine with your own account: set User for that host in ~/.ssh/config\n"+f.Hint))
	}
	if !h.Sudo || fault.CodeOf(err) != wire.CodeSudoPassword {
		return conn, a, err
	}

	host, err := SudoHostOf(t.call, t.route)
	if err != nil {
		return nil, nil, err
	}
	if !t.mayPromptForSudo {
		ctx = sudo.WithoutPrompts(ctx)
	}

	all := func() []sudo.Host { return SelectedPinnedSudoHosts(ctx, t.call) }
	err = t.call.Factory.SudoPassword.Authenticate(ctx, sudo.Request{Host: host, AllHosts: all, TryPassword: try})
	return conn, a, err
}

type sudoLoginTimeoutKey struct{}

type sudoLoginTimeout struct {
	timeout    time.Duration
	timeoutErr error
}

// WithSudoLoginTimeout returns a context in which a login through sudo fails with err after that time. Other links connect
// at their first request, which the caller can limit itself. Time at the password prompt does not count.
func WithSudoLoginTimeout(ctx context.Context, timeout time.Duration, err error) context.Context {
	return context.WithValue(ctx, sudoLoginTimeoutKey{}, sudoLoginTimeout{timeout, err})
}

// applySudoLoginTimeout applies WithSudoLoginTimeout to one attempt of logInThroughSudo. The caller passes the attempt's
// error through finish.
func (t *linkedTarget) applySudoLoginTimeout(ctx context.Context) (_ context.Context, finish func(error) error) {
	limit, isLimited := ctx.Value(sudoLoginTimeoutKey{}).(sudoLoginTimeout)
	if !isLimited || !t.mayPromptForSudo {
		return ctx, func(err error) error { return err }
	}

	ctx, cancel := context.WithCancel(ctx) // a stream that opens in time must outlive the limit
	timer := time.AfterFunc(limit.timeout, cancel)
	return ctx, func(err error) error {
		if !timer.Stop() && err != nil {
			return limit.timeoutErr
		}
		return err
	}
}
