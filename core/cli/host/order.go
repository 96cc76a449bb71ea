package host

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"fleet.example/fleet/core/artifact"
	"fleet.example/fleet/core/cli/ordercmd"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/order"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/printable"
	"fleet.example/fleet/core/wire"
)

// submitAtOnce limits concurrent order submissions. It does not limit how many orders --wait can wait for.
const submitAtOnce = 16

func runOrderSubmit(ctx context.Context, e *env, c *command.Call) error {
	err := submitOrders(ctx, e, c)
	if f := fault.Of(err); err != nil && c.Bool("wait") && !errors.As(err, new(*command.Exit)) && f.Exit != fault.Usage && f.Exit != fault.Interrupted {
		f.Exit = fault.ExecFailure // distinguishes fleet's own errors from the exit code of the order's command
		return f
	}
	return err
}

func submitOrders(ctx context.Context, e *env, c *command.Call) error {
	spec := OrderSpec
	if c.Bool("wait") {
		spec.FailureExit = fault.ExecFailure
	}
	sel, err := spec.Parse(c)
	if err != nil {
		return err
	}
	o, err := OrderOf(c, time.Now())
	if err != nil {
		return err
	}
	p, client, err := e.plane()
	if err != nil {
		return err
	}
	defer client.Close()
	s := &submitter{env: e, plane: p, client: client, order: o, slots: make(chan struct{}, submitAtOnce), identity: reach.Identities(),
		key: orderKey{env: e, plane: p, file: c.String("sign-key")}}
	defer s.key.close()
	machines, err := sel.Machines(ctx, c, s.find)
	if err != nil {
		return err
	}
	if err := p.SweepSubmitted(time.Now()); err != nil {
		e.notef("cannot remove the saved commands of old orders: %v", err)
	}
	s.count = len(machines)
	return sel.Each(ctx, c, machines, func(ctx context.Context, at *fanout.One) (fanout.Outcome, error) { return s.one(ctx, at, sel.Many()) }, nil)
}

// submitter submits the same command to all selected machines.
type submitter struct {
	env      *env
	plane    *operator.Plane
	client   *planeclient.Client
	order    *wire.Order // template; the machine-specific fields are empty
	key      orderKey
	slots    chan struct{} // semaphore that limits concurrent submissions to submitAtOnce
	count    int           // the number of machines
	identity func(ctx context.Context, c *command.Call, m fanout.Machine) (*wire.Identity, error)
}

// find returns the machine that an argument names. Names come from the plane, so a compromised plane could
// reassign a name to another machine. find therefore returns an error if this computer knows the machine by
// another name.
func (s *submitter) find(ctx context.Context, _ *command.Call, word string) (fanout.Machine, error) {
	links, err := s.plane.Links()
	if err != nil {
		return fanout.Machine{}, err
	}
	l, found, err := operator.FindLink(links, word, true)
	if err != nil {
		return fanout.Machine{}, err
	}
	if found {
		return fanout.Machine{ID: l.Machine, Name: l.Name, Link: &l}, nil
	}
	m, err := ordercmd.MachineForOrders(ctx, s.plane, s.client, word)
	if err != nil {
		return m, err
	}
	a, err := s.plane.Address(m.ID)
	if err != nil {
		return m, err
	}
	known := a.Name
	if l, found, _ := operator.FindLink(links, m.ID, true); found {
		known, m.Link = l.Name, &l
	}
	if known != "" && known != m.Name && word != m.ID {
		return m, fault.New(fault.Refused, "renamed", "the machine %s is named %q at the plane, but this computer knows it as %q", m.ID, m.Name, known).
			WithHint("if somebody has renamed the machine, use its ID instead of the name")
	}
	return m, nil
}

// one submits the order to a single machine and, with --wait, waits for the result.
func (s *submitter) one(ctx context.Context, at *fanout.One, many bool) (fanout.Outcome, error) {
	select {
	case s.slots <- struct{}{}:
	case <-ctx.Done():
		return fanout.Outcome{}, ctx.Err()
	}
	o, err := s.submit(ctx, at)
	<-s.slots
	if err != nil {
		return fanout.Outcome{}, err
	}
	if o.State != wire.OrderWaiting {
		at.Notef("fleet: %s: the order %s was already submitted; its state is %s", at.Label(), o.ID, o.State)
	}
	done := fanout.Outcome{Words: o.ID, Show: func(c *command.Call) error {
		_, err := c.Stdout.Println(o.ID)
		return err
	}}
	if at.Bool("wait") {
		if !many && !at.WantsJSON() {
			if err := done.Show(at.Call); err != nil {
				return done, err
			}
			done.Printed = true
		}
		if o, err = ordercmd.AwaitOrder(ctx, s.client, o, 0, s.count); err == nil {
			done.Exit, err = ordercmd.OrderExit(o)
		}
	}
	o.Schema, o.Argv = wire.SchemaOrder, s.order.Argv
	done.Document = o
	return done, err
}

func (s *submitter) submit(ctx context.Context, at *fanout.One) (wire.OrderRecord, error) {
	var none wire.OrderRecord
	a, err := s.address(ctx, at)
	if err != nil {
		return none, err
	}
	o := *s.order
	o.Machine, o.Audience, o.Recipient = at.ID, a.Audience, a.Recipient
	if o.ID == "" {
		o.ID = wire.NewOrderID()
	}
	text, err := o.Text()
	if err != nil {
		return none, fault.Usagef("%w", err)
	}
	signature, err := s.key.sign(at, text)
	if err != nil {
		return none, err
	}
	sealed, err := a.Submission(&o, text, signature)
	if err != nil {
		return none, err
	}
	got, err := s.client.SubmitOrder(ctx, sealed)
	// Save the command locally even if the response was lost, because the plane may have accepted the order. Do
	// not save it after a rejection: the ID may belong to an existing order with a different command.
	lost := err != nil && fault.Of(err).Exit == fault.Unreachable
	if err == nil || lost && s.plane.Submitted(o.Machine, o.ID) == nil {
		if err := s.plane.KeepSubmitted(o.Machine, operator.Submitted{ID: o.ID, Argv: o.Argv}); err != nil {
			at.Notef("fleet: cannot save the command of this order, so fleet order show will not print it: %s", err)
		}
	}
	if f := fault.Of(err); lost && f.Hint == "" {
		return none, f.WithHint("the plane may already have the order; repeat the command with --id %s, so that the order runs only once", o.ID)
	}
	return got, err
}

// address returns the address needed to send orders to a machine. If none is stored locally, it is fetched
// over SSH, provided that the machine is linked.
func (s *submitter) address(ctx context.Context, at *fanout.One) (order.Address, error) {
	known, err := s.plane.Address(at.ID)
	if err != nil {
		return order.Address{}, err
	}
	if known.Value == "" && at.Link != nil {
		var id *wire.Identity
		if id, err = s.identity(ctx, at.Call, at.Machine); err == nil {
			known, err = s.plane.LearnAddress(at.ID, order.AddressOf(*id), id.Version)
		}
	}
	name := command.Quote(at.Label())
	switch {
	case known.Value != "":
		return order.ParseAddress(known.Value)
	case ctx.Err() != nil:
		return order.Address{}, ctx.Err()
	case known.Version != "":
		return order.Address{}, fault.New(fault.Refused, "agent_too_old", "the agent of %s is too old for orders: it has version %s", at.Label(), known.Version).
			WithHint("fleet update %s", name)
	}
	// An old agent cannot print its order address, so suggest an update instead.
	if m, err := s.client.Machine(ctx, at.ID); err == nil && m.Agent.Version != "" && len(m.Agent.Answers) == 0 {
		return order.Address{}, fault.New(fault.Refused, "agent_too_old", "the agent of %s (version %s) or the plane is too old for orders", at.Label(), printable.Line(m.Agent.Version)).
			WithHint("fleet update %s", name)
	}
	why := "its SSH destination is not known"
	if err != nil {
		why = err.Error()
	}
	return order.Address{}, fault.New(fault.Refused, "no_address", "an order for %s needs the output of agentd id --audience, and fleet cannot fetch it over SSH: %s", at.Label(), why).
		WithHint("run agentd id --audience on the machine, and then run this on your computer, with that output as VALUE: fleet host audience %s VALUE", name)
}

// recordAddress saves a machine's order address. The caller must have verified the machine's identity (R5).
func (e *env) recordAddress(plane, machine string, id wire.Identity) {
	p, err := e.dirs.OpenPlane(plane)
	if err != nil {
		return
	}
	if _, err := p.LearnAddress(machine, order.AddressOf(id), id.Version); err != nil {
		e.notef("cannot record the order address: %v", err)
	}
}

// runAudience runs `fleet host audience`. It records an order address that a person has looked up on the
// machine itself.
func runAudience(ctx context.Context, e *env, c *command.Call) error {
	if err := fanout.CheckWord(c.Arg(0)); err != nil {
		return err
	}
	a, err := order.ParseAddress(strings.TrimSpace(c.Arg(1)))
	if err != nil {
		return fault.Usagef("cannot use VALUE: %s", err)
	}
	p, client, err := e.plane()
	if err != nil {
		return err
	}
	defer client.Close()
	m, err := fanout.AtPlane(ctx, client, c.Arg(0), true)
	if err != nil {
		return err
	}
	if err := p.KeepAddress(m.ID, operator.Address{Name: m.Name, Value: a.String()}); err != nil {
		return err
	}
	_, err = c.Stdout.Printf("%s  %s  accepts orders at this address\n", m.ID, m.Name)
	return err
}

// orderKey signs orders with one SSH key.
type orderKey struct {
	env   *env
	plane *operator.Plane
	file  string // --sign-key, or "" for the login key

	mu     sync.Mutex
	signer ssh.Signer
	done   func() // closes the connection to the ssh-agent
	since  time.Time
}

// keyFor is how long orderKey uses a connection to the ssh-agent before reconnecting. Each connection has a
// deadline, which could otherwise expire while fleet signs orders for many machines.
const keyFor = 30 * time.Second

func (k *orderKey) sign(at *fanout.One, text []byte) ([]byte, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.signer == nil || time.Since(k.since) > keyFor {
		k.drop()
		if err := k.open(); err != nil {
			return nil, err
		}
	}
	if strings.HasPrefix(k.signer.PublicKey().Type(), "sk-") {
		at.Notef("touch your security key to sign the order for %s", at.Label())
		defer k.drop() // reconnect for the next order, because waiting for the touch can use up the connection's deadline
	}
	return artifact.Sign(text, k.signer, wire.NamespaceOrder)
}

func (k *orderKey) open() error {
	signer, done, err := k.env.loginKey(k.file, k.plane)
	if err != nil {
		return err
	}
	// Do not fall back to a different key. If the machine does not accept that key, the person would find out
	// only when the machine fetches the order.
	if fp := k.plane.Key(); k.file == "" && fp != "" && fp != ssh.FingerprintSHA256(signer.PublicKey()) {
		done()
		return fault.New(fault.NeedPerson, wire.CodeSignatureRequired, "cannot sign the order: your login key %s is neither in the ssh-agent nor in ~/.ssh", fp).
			WithHint("name the key with --sign-key FILE")
	}
	k.signer, k.done, k.since = signer, done, time.Now()
	return nil
}

func (k *orderKey) drop() {
	if k.done != nil {
		k.done()
	}
	k.signer, k.done = nil, nil
}

func (k *orderKey) close() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.drop()
}
