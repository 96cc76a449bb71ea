package reach

import (
	"cmp"
	"context"

	"fleet.example/fleet/core/client/agentclient"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/remote/fanout"
	"fleet.example/fleet/core/ssh/sshconfig"
	"fleet.example/fleet/core/workstation/lookup"
)

// Agent is a client for the agent of one machine. It connects at the first request. The caller must close it.
type Agent struct {
	*agentclient.Client
	// Target is the way to the machine.
	Target Target
	// MachineCall holds the machine, and the streams on which the command reports about that machine.
	MachineCall *fanout.MachineCall
}

// OpenAgent opens the agent of the machine that a MACHINE argument names.
func (via Reach) OpenAgent(ctx context.Context, c *factory.Call, word string) (*Agent, error) {
	if err := lookup.CheckNameOrID(word); err != nil {
		return nil, err
	}
	machine, err := via.Find(ctx, c, word)
	if err != nil {
		return nil, err
	}
	return via.OpenAgentFor(ctx, fanout.NewMachineCall(c, machine))
}

// OpenAgentFor opens the agent of a machine that was found already.
func (via Reach) OpenAgentFor(ctx context.Context, one *fanout.MachineCall) (*Agent, error) {
	target, err := via.Open(ctx, one.Call, one.Machine)
	if err != nil {
		return nil, err
	}

	client := agentclient.New(target)
	client.QuotedMachineName = command.Quote(one.DisplayName())
	client.OnWarning = func(text string) {
		end := "\n"
		if command.IsTerminal(one.Stderr) { // it may be in raw mode already
			end = "\r\n"
		}
		one.Stderr.Printf("fleet: warning: %s: %s"+end, one.DisplayName(), text)
	}

	return &Agent{Client: client, Target: target, MachineCall: one}, nil
}

// Close closes the streams to the agent, and releases the connection to the machine.
func (a *Agent) Close() {
	a.Client.Close()
	a.Target.Close()
}

// WasNeverReached reports whether it is certain that no request has reached the machine so far.
func (a *Agent) WasNeverReached() bool {
	l, isLink := a.Target.(*linkedTarget)
	return isLink && !l.machineReached.Load()
}

// PrintConnectionNotice tells the person that the connection is lost or restored.
func (a *Agent) PrintConnectionNotice(text string) {
	a.MachineCall.Notef("fleet: %s: %s", a.Target.Name(), text)
}

// SSHSessionOptions returns the settings for sessions in the machine's SSH configuration.
func (a *Agent) SSHSessionOptions() sshconfig.SessionOptions {
	if l, ok := a.Target.(*linkedTarget); ok {
		return l.resolver.SessionOptions(l.route.Target)
	}
	return sshconfig.SessionOptions{Env: map[string]string{}, SSHAgentSocket: a.MachineCall.Getenv("SSH_AUTH_SOCK")}
}

// Person waits at a terminal while a command reconnects. The methods are safe for concurrent use.
type Person interface {
	// SetStatus replaces the status line.
	SetStatus(text string)
	// Confirm offers an action, such as "log in again", and waits for the answer.
	Confirm(ctx context.Context, reason, action string) bool
}

// SetPerson tells the target that a person waits, so that it replaces a relay that has run out.
func (a *Agent) SetPerson(p Person) {
	if t, canRenew := a.Target.(interface{ SetPerson(Person) }); canRenew {
		t.SetPerson(p)
	}
}

// CurrentNameOrID returns the word that selects this machine now: its name, or its ID if the name has moved while the
// command ran. It reads only this workstation's state, so that leaving a session never waits for the network.
func (a *Agent) CurrentNameOrID() string {
	name, id := a.Target.Name(), a.MachineCall.ID
	fresh := factory.New(a.MachineCall.WithContext(context.WithoutCancel(a.MachineCall.Context()))) // the command's factory caches names
	defer fresh.Close()

	p, err := fresh.Plane()
	if err != nil || id == "" {
		return cmp.Or(name, id)
	}

	holder, _ := lookup.FindLinkedOrRelayed(p, name)
	own, _ := lookup.FindLinkedOrRelayed(p, id)
	isTaken := holder.ID != "" && holder.ID != id
	isRenamed := own.Name != "" && own.Name != name
	if name == "" || isTaken || isRenamed {
		return id
	}
	return name
}
