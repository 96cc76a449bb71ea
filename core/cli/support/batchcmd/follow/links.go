package follow

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/fault/remedy"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/sudo"
)

// OutputSource gets the output of orders. Its methods are safe for concurrent use.
type OutputSource interface {
	// Reaches reports whether it is worth calling Print for the machine.
	Reaches(m lookup.Machine) bool
	// Print writes the output of an order that has started to one.RawOut and one.RawErr, until the command ends.
	Print(ctx context.Context, one *fanout.MachineCall, order string) error
}

const (
	// connectTimeout is how long fleet waits for a machine over SSH. The order does not depend on the connection.
	connectTimeout = 4 * time.Second
	// sshOnlyConnectTimeout replaces connectTimeout if SSH is the only way to get the output. It allows for slow networks: a
	// login over satellite takes six seconds.
	sshOnlyConnectTimeout = 20 * time.Second
	// agentRequestTimeout limits a request to a connected agent. An agent answers a pickup within five seconds.
	agentRequestTimeout = 8 * time.Second
	// reconnectTimeout is how long fleet tries to get the rest of the output after the connection is lost.
	reconnectTimeout = 15 * time.Second
)

// SSHAccess fetches output over SSH from linked machines, and can tell their agents to pick up orders immediately. After a
// connection fails, Reaches returns false for that machine. The caller must close it.
type SSHAccess struct {
	// IsOnlyOutputSource means that output cannot come from a depot. It must be set before the first use.
	IsOnlyOutputSource bool
	// NonUploadingMachines holds the IDs of the machines that do not upload their output to the depot. It must be set before the
	// first use.
	NonUploadingMachines map[string]bool
	// Depot, if set before the first use, ends the wait for a Match exec program once it has the order's result.
	Depot *DepotReader

	via                   reach.Reach
	connectSlots          chan struct{} // limits the connections that are being opened
	depotWasFasterThanSSH atomic.Bool   // the depot was faster than a Match exec program

	mu                sync.Mutex
	lastAttemptFailed map[string]bool // the last attempt has failed
	everReached       map[string]bool // any attempt has succeeded
	// keptOpenAgent is the first agent that was reached. It stays open so that a private mux, which serves only this command,
	// keeps its connections between requests.
	keptOpenAgent *reach.Agent
}

// NewSSHAccess returns an SSHAccess that connects with via.
func NewSSHAccess(via reach.Reach) *SSHAccess {
	return &SSHAccess{via: via, connectSlots: make(chan struct{}, fanout.DefaultParallel), lastAttemptFailed: map[string]bool{}, everReached: map[string]bool{}}
}

// Close releases the connections. No other method may be running.
func (s *SSHAccess) Close() {
	if s.keptOpenAgent != nil {
		s.keptOpenAgent.Close()
	}
}

// Reaches implements Waker.
func (s *SSHAccess) Reaches(m lookup.Machine) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return m.Link != nil && !s.lastAttemptFailed[m.ID]
}

func (s *SSHAccess) hasReached(machine string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.everReached[machine]
}

// connect returns the machine's agent, and the function that releases it.
func (s *SSHAccess) connect(ctx context.Context, one *fanout.MachineCall) (agent *reach.Agent, release func(), err error) {
	select {
	case s.connectSlots <- struct{}{}:
		defer func() { <-s.connectSlots }()
	case <-ctx.Done():
		return nil, nil, ctx.Err()
	}

	if err = s.checkLoginWorthTrying(one); err == nil {
		agent, err = s.via.OpenAgentFor(sudo.WithoutPrompts(ctx), one)
	}
	if err == nil {
		err = awaitAgentConnected(ctx, agent, s.outputNeedsSSH(one))
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	s.lastAttemptFailed[one.ID] = err != nil
	s.everReached[one.ID] = s.everReached[one.ID] || err == nil
	switch {
	case err != nil:
		return nil, nil, err
	case s.keptOpenAgent == nil:
		s.keptOpenAgent = agent
		return agent, func() {}, nil
	}

	return agent, agent.Close, nil
}

// loginRefusalWindow is how long fleet uses the depot instead of SSH after a machine rejected its login. A successful
// login by another command ends this early.
const loginRefusalWindow = 24 * time.Hour

// outputNeedsSSH reports whether no depot has the machine's output.
func (s *SSHAccess) outputNeedsSSH(one *fanout.MachineCall) bool {
	return s.IsOnlyOutputSource || s.NonUploadingMachines[one.ID]
}

// checkLoginWorthTrying returns an error if SSH would probably refuse the login, and the order does not need SSH.
func (s *SSHAccess) checkLoginWorthTrying(one *fanout.MachineCall) error {
	if one.Link == nil {
		return nil
	}
	if s.outputNeedsSSH(one) && !one.Link.UsesSudo() { // each failed sudo can send mail to root
		return nil
	}

	p, err := one.Call.Factory.Plane()
	switch {
	case err != nil: // opening the link reports it
	case p.Login().HasLimitedKey():
		return fault.New(fault.Unreachable, wire.CodeAuthFailed, "a limited key cannot log in over SSH")
	case one.Link.UsesSudo() && p.Links().LoginRefusedWithin(*one.Link, loginRefusalWindow):
		return fault.New(fault.Unreachable, wire.CodeSudoPassword, "sudo failed during your last SSH login").
			WithSteps(remedy.Fix("to log in", "sessions", one.DisplayName()))
	case p.Links().LoginRefusedWithin(*one.Link, loginRefusalWindow):
		return fault.New(fault.Unreachable, wire.CodeAuthFailed, "your last SSH login was refused").
			WithSteps(remedy.Fix("to try again", "sessions", one.DisplayName()))
	}

	return nil
}

// awaitAgentConnected waits until the agent is connected. It closes the agent if that fails.
func awaitAgentConnected(ctx context.Context, agent *reach.Agent, isOnlySource bool) error {
	limit := connectTimeout
	if isOnlySource {
		limit = sshOnlyConnectTimeout
	}

	timeoutCtx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	err := agent.PrefetchToken(timeoutCtx)
	if err == nil {
		return nil
	}

	agent.Close()
	if ctx.Err() == nil && timeoutCtx.Err() != nil {
		return fault.New(fault.Unreachable, "unreachable", "SSH did not connect within %v", limit)
	}

	return err
}

// RequestPickUp tells the machine's agent to ask the plane for orders now, and reports whether the order has started.
func (s *SSHAccess) RequestPickUp(ctx context.Context, one *fanout.MachineCall, order string) (started bool, err error) {
	agent, release, err := s.connect(s.withOptionalSSH(ctx, one, order), one)
	if err != nil {
		return false, err
	}
	defer release()
	ctx, cancel := context.WithTimeout(ctx, agentRequestTimeout)
	defer cancel()
	session, err := agent.PickUpOrders(ctx, order)
	return session != "", err
}

// PreventOrderStart tells the machine's agent never to start an order.
func (s *SSHAccess) PreventOrderStart(ctx context.Context, one *fanout.MachineCall, order string) error {
	agent, release, err := s.connect(ctx, one)
	if err != nil {
		return err
	}
	defer release()
	ctx, cancel := context.WithTimeout(ctx, agentRequestTimeout)
	defer cancel()
	return agent.PreventOrderStart(ctx, order)
}

// IsAgentUnblocked implements Waker.
func (s *SSHAccess) IsAgentUnblocked(ctx context.Context, one *fanout.MachineCall, order string) bool {
	agent, release, err := s.connect(s.withOptionalSSH(ctx, one, order), one)
	if err != nil {
		return false
	}
	defer release()
	ctx, cancel := context.WithTimeout(ctx, agentRequestTimeout)
	defer cancel()
	status, err := agent.Status(ctx)
	return err == nil && !slices.ContainsFunc(status.Blockers, func(b wire.Blocker) bool { return b.Blocks() && wire.BlocksOrders(b.Code) })
}

// ErrNoSession means that the machine has no session for an order.
var ErrNoSession = errors.New("the machine has no output for the order")

// FindOrderSession returns the session of an order.
func FindOrderSession(ctx context.Context, agent *reach.Agent, order string) (wire.Session, error) {
	ctx, cancel := context.WithTimeout(ctx, agentRequestTimeout)
	defer cancel()
	list, err := agent.Sessions(ctx)
	if err != nil {
		return wire.Session{}, err
	}
	i := slices.IndexFunc(list.Sessions, func(s wire.Session) bool { return s.OrderID == order })
	if i < 0 {
		return wire.Session{}, ErrNoSession
	}
	return list.Sessions[i], nil
}

// printOutputFrom writes the output of an order from an offset on, and returns the offset up to which it has written.
func (s *SSHAccess) printOutputFrom(ctx context.Context, one *fanout.MachineCall, order string, from int64) (at int64, err error) {
	agent, release, err := s.connect(ctx, one)
	if err != nil {
		return from, err
	}
	defer release()

	session, err := FindOrderSession(ctx, agent, order)
	if err != nil {
		return from, err
	}

	exit, at, err := agent.Attach(ctx, session.ID, from, agentclient.Attachment{
		QuotedMachineName: command.Quote(one.DisplayName()),
		Stdout:            countedStdout{one},
		Stderr:            one.RawErr,
		IsOutputTerminal:  command.IsTerminal(one.Stdout),
		IsStderrTerminal:  command.IsTerminal(one.Stderr),
		ReconnectTimeout:  reconnectTimeout,
		OnOutputLost: func(from, to int64) {
			one.Notef("fleet: %d bytes of output are missing, because the machine deleted them", to-from)
			one.LostOutputBytes += to - from
		},
	})
	one.StdoutComplete = err == nil && exit.StdoutBytes != nil && *exit.StdoutBytes == one.StdoutBytes
	if err == nil && exit.StartError != "" && exit.OutputEndOffset == 0 { // older agents do not put a start error in the output
		one.Notef("fleet: %s", exit.StartError)
	}

	return at, err
}
