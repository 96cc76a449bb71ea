package planecmd

import (
	"context"
	"fmt"
	"slices"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

// rotateWait is the default value for --timeout.
const rotateWait = 5 * time.Minute

// askAtOnce limits the number of concurrent rotation requests. The plane batches concurrent requests into one
// write. The limit does not apply to --wait, which polls all machines with a single request.
const askAtOnce = 128

func rotateCommand() *command.Command {
	spec := fanout.Spec{Does: "rotate its credential", Several: true, Cheap: true}
	return &command.Command{Name: "rotate", Args: "MACHINE…|SELECTOR", Summary: "rotate the credentials of machines", Max: -1,
		Verbs: []*command.Command{rotateGateCommand(), rotateURLCommand(), rotateCACommand()},
		Help: `With its next check, a machine learns that it must rotate, and creates its new secret itself.
The old secret works until the machine uses the new one. An absent or stopped machine rotates
when it is back. A second request joins the first, so the command can run from cron.

--kind mtls changes machines to client certificates. The plane issues them for a few hours at a
time, and the private key never leaves the machine. --kind bearer changes machines back to a
secret. The old credential works until the new one does.

The status of a result is one of these:

  done       the machine has rotated
  requested  the machine has not answered yet
  deferred   the machine cannot rotate yet, for example because its disk is full
             or it does not reach the plane's listener for certificates; it
             keeps trying
  failed     the request failed

With --wait, the exit code is 8 if --timeout ends first. A token needs the scopes read and
rotate.`,
		Flags: append(append(command.JSONFlags(true),
			command.String(nil, "kind", "", "change the credential to `KIND`: bearer or mtls"),
			command.Duration(nil, "older-than", 0, "only credentials that are at least `D` old"),
			command.Bool(nil, "wait", "wait until the machines have rotated"),
			command.Duration(nil, "timeout", rotateWait, "with --wait, give up after `D`; 0 means no limit")), spec.Flags()...),
		Run: func(ctx context.Context, c *command.Call) error {
			if c.IsSet("timeout") && !c.Bool("wait") {
				return fault.Usagef("--timeout needs --wait")
			}
			if k := c.String("kind"); c.IsSet("kind") && k != wire.KindBearer && k != wire.KindMTLS {
				return fault.Usagef("--kind must be %s or %s, not %q", wire.KindBearer, wire.KindMTLS, k)
			}
			sel, err := spec.Parse(c)
			if err != nil {
				return err
			}
			return ask.OnPlane(c, func(p *planeclient.Client) error {
				machines, err := sel.Machines(ctx, c, ask.FindAtPlane(p))
				if err != nil {
					return err
				}
				r := &rotation{plane: p, ask: make(chan struct{}, askAtOnce), fetch: p.Machine}
				if len(machines) > 1 {
					r.fetch = newRows(p, sel.Selector(), machines).row
				}
				return sel.Each(ctx, c, machines, r.one, nil)
			})
		}}
}

// rotation holds the state of a running fleet rotate command.
type rotation struct {
	plane *planeclient.Client
	ask   chan struct{} // semaphore that limits concurrent requests to askAtOnce
	fetch func(context.Context, string) (wire.Machine, error)
}

// one asks a single machine to rotate its credential and, with --wait, waits until it has done so.
func (r *rotation) one(ctx context.Context, o *fanout.One) (fanout.Outcome, error) {
	failed := fanout.Outcome{Status: wire.StatusFailed}
	select {
	case r.ask <- struct{}{}:
	case <-ctx.Done():
		return failed, ctx.Err()
	}
	m, err := r.plane.AskToRotate(ctx, o.ID, o.Span("older-than"), o.String("kind"))
	<-r.ask
	if err != nil {
		return failed, err
	}
	asked := m.Requests.Rotate
	if asked == nil {
		return rotated(m, "not old enough to rotate"), nil
	}
	if !o.Bool("wait") {
		return unrotated(m, asked), nil
	}
	limit := o.Span("timeout")
	m, err = ask.Until(ctx, m, func(m wire.Machine) bool { return !waits(m, asked) }, "rotated", limit,
		func(ctx context.Context) (wire.Machine, error) { return r.fetch(ctx, o.ID) })
	switch {
	case err == nil && o.String("kind") != "" && m.Credential.Kind != o.String("kind"):
		return failed, fault.New(fault.Failure, wire.CodeConflict, "another rotation request replaced yours: %s now has a credential of kind %s",
			view.MachineName(m.Name, m.ID), m.Credential.Kind)
	case err == nil:
		return rotated(m, ""), nil
	case ctx.Err() != nil || fault.Of(err).Exit != fault.NotYet:
		return failed, err
	}
	out := unrotated(m, asked)
	return out, notRotated(m, limit)
}

// waits reports whether the rotation request made at the given time is still pending. Once the machine has
// rotated, its record holds either no request or a newer one.
func waits(m wire.Machine, asked *wire.Time) bool {
	return m.Requests.Rotate != nil && m.Requests.Rotate.Equal(asked.Time)
}

// rotated returns the outcome for a machine whose credential is up to date. If the rotation was skipped, `why`
// gives the reason.
func rotated(m wire.Machine, why string) fanout.Outcome {
	words := fmt.Sprintf("generation %d", m.Credential.Generation)
	if m.Credential.Kind == wire.KindMTLS {
		words += ", client certificate"
	}
	if at := m.Credential.IssuedAt; at != nil {
		words += ", issued at " + at.Format(time.RFC3339)
	}
	if why != "" {
		words += ": " + why
	}
	return outcome(m, wire.StatusDone, nil, words, why)
}

// unrotated returns the outcome for a machine that has not rotated yet.
func unrotated(m wire.Machine, asked *wire.Time) fanout.Outcome {
	status := wire.StatusRequested
	if Hindered(m) != nil {
		status = wire.StatusDeferred
	}
	words, _ := whatFor(m)
	return outcome(m, status, asked, words, words)
}

func outcome(m wire.Machine, status string, asked *wire.Time, words, detail string) fanout.Outcome {
	doc := wire.Rotation{Schema: wire.SchemaRotation, Machine: m.ID, Name: m.Name, Status: status, Kind: m.Credential.Kind, Generation: m.Credential.Generation,
		IssuedAt: m.Credential.IssuedAt, RequestedAt: asked, Detail: detail}
	words = status + ": " + words
	return fanout.Outcome{Document: doc, Status: status, Words: words, Show: func(c *command.Call) error {
		_, err := c.Stdout.Printf("%s  %s  %s\n", m.ID, m.Name, words)
		return err
	}}
}

// Hindered returns the blocker that prevents the machine from rotating its credential. It returns nil if there
// is none, or if the machine is not present.
func Hindered(m wire.Machine) *wire.Blocker {
	i := slices.IndexFunc(m.Readiness.Blockers, func(b wire.Blocker) bool {
		return b.Code == "credential_unwritable" || b.Code == "certificate_unusable"
	})
	if i < 0 || m.Presence != wire.Present {
		return nil
	}
	return &m.Readiness.Blockers[i]
}

// behind reports whether an outdated credential has been used since the machine last checked in. This suggests
// that its disk was restored or copied.
func behind(m wire.Machine) bool {
	at := m.Credential.BehindAt
	return at != nil && (m.LastCheck == nil || at.After(m.LastCheck.Time))
}

// barred reports whether the machine's old bearer token has been used since its last check, although the machine has
// switched to a certificate. This means that the machine lost its key, or that somebody else has the token.
func barred(m wire.Machine) bool {
	at := m.Credential.BarredAt
	return at != nil && (m.LastCheck == nil || at.After(m.LastCheck.Time))
}

const stays = "the request stays open; fleet show displays it"

// whatFor returns the reason why a machine has not rotated yet, and a hint for the person.
func whatFor(m wire.Machine) (words, hint string) {
	name := command.Quote(view.MachineName(m.Name, m.ID))
	switch b := Hindered(m); {
	case b != nil && b.Code == "certificate_unusable":
		return "it " + b.Detail, view.RemedyOf(*b, view.MachineName(m.Name, m.ID))
	case b != nil:
		return "it cannot save its new credential: " + b.Detail, view.RemedyOf(*b, view.MachineName(m.Name, m.ID))
	case behind(m):
		return "it uses an outdated credential: its disk was restored or copied",
			fmt.Sprintf("restore the credential files in its data directory, or run fleet delete %s and install it again", name)
	case m.Lifecycle.State == wire.LifecycleStopped:
		return "it is stopped and will rotate after it is started", "fleet start " + name
	case m.Presence == wire.Never:
		return "it has never checked in and will rotate after its first check", stays
	case m.Presence != wire.Present:
		return "it is absent and will rotate when it is back", stays
	}
	return "it will rotate during one of its next checks", stays
}

func notRotated(m wire.Machine, limit time.Duration) error {
	words, hint := whatFor(m)
	code := "not_yet"
	if behind(m) {
		code = wire.CodeBehind
	}
	return fault.New(fault.NotYet, code, "%[2]s has not rotated within %[1]v: %[3]s", limit, view.MachineName(m.Name, m.ID), view.Clean(words)).WithHint("%s", view.Clean(hint))
}
