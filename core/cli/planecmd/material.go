package planecmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"fleet.example/fleet/core/cli/ask"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/planeclient"
	"fleet.example/fleet/core/wire"
)

const (
	// rollWait is the default value for --timeout.
	rollWait = 15 * time.Minute
	lookEach = time.Second
	// drillBack is the extra time, beyond --timeout, that fleet allows for a rotation drill to restore the old
	// gate token.
	drillBack = 10 * time.Minute
)

func rotateGateCommand() *command.Command {
	return &command.Command{Name: "gate", Args: "[--leave MACHINE…]", Summary: "rotate the gate token of all machines", Max: -1,
		Help: `The plane creates the next version of the token. The rotation has four steps:

  widen   the plane accepts both versions
  roll    machines fetch the new version with their checks
  prove   nobody has used the old version for longer than the slowest interval
  narrow  the plane refuses and erases the old version

The plane continues the rotation even if you interrupt this command. Run it again to
follow the rotation.

The plane does not start the last step while a machine still uses the old version. fleet
lists these stragglers. Bring them back, delete them, or name them with --leave. A machine
that you name with --leave fetches the new token by itself when it is back. For unknown
callers, fleet lists the path that they call. Name that path with --leave.

If --timeout ends first, the exit code is 8 and the rotation continues. This command needs an
owner, or an owner's token with the scopes read and rotate.`,
		Flags: materialFlags(),
		Run: func(ctx context.Context, c *command.Call) error {
			if err := checkMaterial(c, wire.MaterialGate); err != nil {
				return err
			}
			return ask.OnPlane(c, func(p *planeclient.Client) error { return rotateMaterial(ctx, c, p, gateMover{}) })
		}}
}

func materialFlags(more ...command.Flag) command.Flags {
	return append(append(command.JSONFlags(true), more...),
		command.Bool(nil, "status", "show the current or last rotation, and change nothing"),
		command.Bool(nil, "resume", "wait for the current rotation, and start no new one"),
		command.Bool(nil, "abort", "return to the previous version"),
		command.Strings(nil, "leave", "do not wait for `MACHINE`, an exact ID or name; more machines can follow as arguments"),
		command.Duration(nil, "timeout", rollWait, "give up after `D`; 0 means no limit"))
}

// mover implements the steps that differ between rotating the gate token, the plane's URL and its root certificate.
type mover interface {
	kind() string
	// begin and abort fill in req before it is sent. Both can call now() to get the rotation's current state.
	// begin returns true if a rotation to the same value is already running.
	begin(ctx context.Context, now func() (wire.MaterialRotation, error), req *wire.RotationRequest) (joins bool, err error)
	Abort(ctx context.Context, now func() (wire.MaterialRotation, error), req *wire.RotationRequest) error
	// seen is called with the rotation's state every second, and once more after the rotation ends.
	seen(ctx context.Context, r wire.MaterialRotation)
}

// gateMover is the mover for the gate token. The plane generates the new token itself.
type gateMover struct{}

func (gateMover) kind() string { return wire.MaterialGate }
func (gateMover) begin(context.Context, func() (wire.MaterialRotation, error), *wire.RotationRequest) (bool, error) {
	return false, nil
}
func (gateMover) Abort(context.Context, func() (wire.MaterialRotation, error), *wire.RotationRequest) error {
	return nil
}
func (gateMover) seen(context.Context, wire.MaterialRotation) {}

// word maps a material kind to its `fleet rotate` subcommand: gate, url or ca.
func word(kind string) string {
	if kind == wire.MaterialTrust {
		return "ca"
	}
	return kind
}

// thing returns the human-readable name of a material kind, such as "gate token".
func thing(kind string) string {
	switch kind {
	case wire.MaterialGate:
		return "gate token"
	case wire.MaterialURL:
		return "URL"
	}
	return "root certificate"
}

func drillCommand() *command.Command {
	return &command.Command{Name: "drill", Summary: "rehearse a rotation",
		Sub: []*command.Command{{Name: "rotate", Summary: "rehearse a rotation of the gate token, and list the stragglers",
			Help: `Machines fetch and use a temporary version of the token, and then return to the current one.
fleet lists the machines that did not take part. They would delay a real rotation. The exit
code is 3 if there are any.

The drill never locks out a machine, so it can run from cron. A second drill joins one that
is already running.`,
			Flags: append(command.JSONFlags(true),
				command.Duration(nil, "timeout", 10*time.Minute, "end the drill after `D` at the latest")),
			Run: func(ctx context.Context, c *command.Call) error {
				if c.Span("timeout") <= 0 {
					return fault.Usagef("--timeout must be more than 0")
				}
				return ask.OnPlane(c, func(p *planeclient.Client) error { return drill(ctx, c, p) })
			}}}}
}

// checkMaterial validates the flags and arguments of fleet rotate gate, url and ca.
func checkMaterial(c *command.Call, kind string) error {
	leave := leaving(c)
	if len(c.Args) > 0 && !c.IsSet("leave") {
		return fault.Usagef("unexpected argument %q: name machines with --leave", c.Args[0])
	}
	said := 0
	for _, flag := range []string{"status", "resume", "abort"} {
		if c.Bool(flag) {
			said++
		}
	}
	switch {
	case said > 1:
		return fault.Usagef("--status, --resume and --abort exclude each other")
	case said > 0 && c.IsSet("to"):
		return fault.Usagef("--to cannot be used with --status, --resume or --abort")
	case said == 0 && kind != wire.MaterialGate && !c.IsSet("to") && len(leave) == 0:
		return fault.Usagef("--to is missing").WithHint("fleet rotate %s --status shows the current or last rotation", word(kind))
	case len(leave) > 0 && (c.Bool("status") || c.Bool("abort")):
		return fault.Usagef("--leave has no effect with --status or --abort")
	case c.Bool("status") && c.IsSet("timeout"):
		return fault.Usagef("--timeout has no effect with --status")
	}
	for _, w := range leave {
		// A word that starts with "/" is the path of an endpoint of the plane. It stands for all callers of that
		// endpoint that the plane cannot identify.
		if strings.HasPrefix(w, "/") {
			continue
		}
		if err := fanout.CheckWord(w); err != nil {
			return err
		}
	}
	return nil
}

// resumes reports whether the command continues a running rotation instead of starting one. That is the case
// with --resume, and for `fleet rotate url` and `fleet rotate ca` when neither --to nor --abort is given.
func resumes(c *command.Call, kind string) bool {
	return c.Bool("resume") || kind != wire.MaterialGate && !c.Bool("abort") && !c.IsSet("to")
}

// leaving returns the clients that the rotation should not wait for: the --leave values and any positional arguments.
// Each is a machine or the path of an endpoint of the plane. A path stands for all callers of that endpoint that the
// plane cannot identify.
func leaving(c *command.Call) []string { return append(c.StringSlice("leave"), c.Args...) }

// rotateMaterial runs fleet rotate gate, url and ca.
func rotateMaterial(ctx context.Context, c *command.Call, p *planeclient.Client, m mover) error {
	kind := m.kind()
	if c.Bool("status") {
		r, err := p.MaterialRotation(ctx, kind)
		if err != nil {
			return err
		}
		return showRotation(c, r)
	}
	names, err := leaves(ctx, c, p, leaving(c))
	if err != nil {
		return err
	}
	req := wire.RotationRequest{Action: wire.RotationStart, Leave: names}
	var r wire.MaterialRotation
	now := func() (wire.MaterialRotation, error) { return p.MaterialRotation(ctx, kind) }
	joins := false
	switch {
	case c.Bool("abort"):
		req.Action = wire.RotationAbort
		err = m.Abort(ctx, now, &req)
	case !resumes(c, kind):
		joins, err = m.begin(ctx, now, &req)
	}
	if err != nil {
		return err
	}
	if joins {
		r, err = now()
		req.Action = wire.RotationLeave
	}
	if resumes(c, kind) {
		if r, err = p.MaterialRotation(ctx, kind); err == nil && r.State != wire.RotationRunning {
			to := map[string]string{wire.MaterialURL: " --to URL", wire.MaterialTrust: " --to PIN"}[kind]
			return fault.New(fault.Refused, wire.CodeConflict, "no rotation of the %s is running", thing(kind)).WithHint("fleet rotate %s%s starts one", word(kind), to)
		}
		req.Action = wire.RotationLeave
	}
	if err == nil && (req.Action != wire.RotationLeave || len(names) > 0) {
		r, err = p.SteerRotation(ctx, kind, req)
	}
	if err != nil {
		return err
	}
	r, err = watchRotation(ctx, c, p, r, c.Span("timeout"), m.seen)
	if err != nil {
		return rotationLeft(c, r, err)
	}
	m.seen(ctx, r)
	if err := showRotation(c, r); err != nil {
		return err
	}
	if r.State != wire.RotationDone && !c.Bool("abort") {
		return fault.New(fault.Refused, "aborted", "the rotation of the %s was aborted: version %d remains valid", thing(kind), r.Version)
	}
	return nil
}

// leaves resolves the machine names given with --leave to IDs. URL paths are returned unchanged.
func leaves(ctx context.Context, c *command.Call, p *planeclient.Client, words []string) (names []string, err error) {
	for _, w := range words {
		if strings.HasPrefix(w, "/") {
			names = append(names, w)
			continue
		}
		m, err := fanout.AtPlane(ctx, p, w, true)
		if err != nil {
			return nil, err
		}
		names = append(names, m.ID)
	}
	return names, nil
}

func drill(ctx context.Context, c *command.Call, p *planeclient.Client) error {
	limit := c.Span("timeout")
	r, err := p.SteerRotation(ctx, wire.MaterialGate, wire.RotationRequest{Action: wire.RotationStart, Drill: true, DrillS: limit.Seconds()})
	if err != nil {
		return err
	}
	if r, err = watchRotation(ctx, c, p, r, limit+drillBack, gateMover{}.seen); err != nil {
		return rotationLeft(c, r, err)
	}
	if err := showRotation(c, r); err != nil {
		return err
	}
	switch n := len(r.Missed); {
	case r.State != wire.RotationDrilled:
		return fault.New(fault.Refused, "aborted", "the drill ended early: its state is %s", r.State)
	case n > 0:
		return fault.New(fault.Partial, "stragglers", "%s did not take part in the drill: %s", view.Count(n, "machine or other client", "machines or other clients"), names(r.Missed)).
			WithHint("a real rotation would wait for them, unless you skip them with --leave")
	}
	return nil
}

// errWaited is the context's cancellation cause when --timeout expires.
var errWaited = errors.New("timed out")

// watchRotation prints each step until the rotation ends. It keeps retrying if the plane is unreachable. It
// returns the last known state even on error.
func watchRotation(ctx context.Context, c *command.Call, p *planeclient.Client, r wire.MaterialRotation, limit time.Duration,
	seen func(context.Context, wire.MaterialRotation)) (wire.MaterialRotation, error) {
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, errWaited)
		defer cancel()
	}
	told, trouble := "", ""
	for {
		if line := stepLine(r); line != told && r.State == wire.RotationRunning {
			told = line
			switch {
			case c.JSONLines:
				if err := c.Print(r); err != nil {
					return r, err
				}
			case !c.WantsJSON():
				c.Notef("%s", line)
			}
		}
		if r.State != wire.RotationRunning {
			return r, nil
		}
		seen(ctx, r)
		select {
		case <-ctx.Done():
			return r, context.Cause(ctx)
		case <-time.After(lookEach):
		}
		now, err := p.MaterialRotation(ctx, r.Kind)
		switch {
		case err == nil:
			r, trouble = now, ""
		case ctx.Err() != nil:
			return r, context.Cause(ctx)
		case fault.Of(err).Exit != fault.Unreachable && fault.Of(err).Code != wire.CodeBusy:
			return r, err
		case err.Error() != trouble:
			trouble = err.Error()
			c.Notef("%s; trying again", trouble)
		}
	}
}

// rotationLeft shows the state of a rotation that did not end before --timeout.
func rotationLeft(c *command.Call, r wire.MaterialRotation, err error) error {
	if !errors.Is(err, errWaited) {
		return err
	}
	if err := showRotation(c, r); err != nil {
		return err
	}
	words := "waiting for " + r.Waiting
	if held := holding(r.Stragglers); len(held) > 0 {
		words = "waiting for stragglers: " + names(held)
	}
	if r.Problem != "" {
		words = r.Problem
	}
	return fault.New(fault.NotYet, "not_yet", "the rotation of the %s is in step %s: %s", thing(r.Kind), r.Step, view.Clean(words)).
		WithHint("fleet rotate %s --resume continues to wait; --leave skips a straggler; --abort returns to the previous version", word(r.Kind))
}

// holding returns the stragglers that block the rotation: all except those skipped with --leave.
func holding(all []wire.RotationStraggler) (held []wire.RotationStraggler) {
	for _, s := range all {
		if !s.Left {
			held = append(held, s)
		}
	}
	return held
}

const maxNames = 10

// names lists up to maxNames stragglers on one line.
func names(all []wire.RotationStraggler) string {
	var words []string
	for _, s := range all[:min(len(all), maxNames)] {
		words = append(words, stragglerName(s))
	}
	if more := len(all) - len(words); more > 0 {
		words = append(words, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(words, ", ")
}

func stragglerName(s wire.RotationStraggler) string {
	if s.Endpoint != "" {
		return "unknown callers of " + view.Clean(s.Endpoint)
	}
	return view.MachineName(s.Name, s.Machine)
}

// stepLine describes a rotation on one line.
func stepLine(r wire.MaterialRotation) string {
	if r.State != wire.RotationRunning {
		return fmt.Sprintf("%s: %s, version %d", word(r.Kind), r.State, r.Version)
	}
	from, to := r.From, r.To
	if r.Back {
		from, to = to, from
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%s: %s, version %d to %d", word(r.Kind), r.Step, from, to)
	switch {
	case r.Drill && r.Back:
		b.WriteString(" (drill, returning to the previous version)")
	case r.Drill:
		b.WriteString(" (drill)")
	case r.Back:
		b.WriteString(" (returning to the previous version)")
	}
	fmt.Fprintf(&b, ", %d of %d machines have switched", r.Machines.Moved, r.Machines.All)
	if r.Problem != "" {
		b.WriteString(": " + r.Problem)
	}
	return b.String()
}

func showRotation(c *command.Call, r wire.MaterialRotation) error {
	if c.WantsJSON() {
		return c.Print(r)
	}
	w := c.Stdout
	w.Println(stepLine(r))
	if r.State == wire.RotationIdle {
		return nil
	}
	if r.State != wire.RotationRunning {
		w.Printf("from version %d to %d, started by %s at %s\n", r.From, r.To, r.By, r.StartedAt)
	}
	if r.Retiring != 0 && r.State == wire.RotationRunning {
		last := "never"
		if r.Uses.LastAt != nil {
			last = r.Uses.LastAt.String()
		}
		w.Printf("uses of version %d: %d, last use: %s\n", r.Retiring, r.Uses.Count, last)
	}
	if r.Waiting != "" {
		w.Printf("waiting for %s\n", r.Waiting)
	}
	if r.ProvedAt != nil {
		w.Printf("a self-test at %s confirmed that the plane refuses the old version\n", r.ProvedAt)
	}
	showStragglers(w, "straggler", r.Stragglers)
	showStragglers(w, "missed", r.Missed)
	return nil
}

func showStragglers(w *command.Text, word string, all []wire.RotationStraggler) {
	for _, s := range all {
		w.Printf("%s: %s", word, stragglerName(s))
		if s.Machine != "" {
			w.Printf("  %s  %s  version %d", s.Machine, s.Presence, s.Version)
		}
		if s.LastCheck != nil {
			w.Printf(", last check %s", s.LastCheck)
		}
		if s.Uses > 0 {
			w.Printf(", %s of the version that is being replaced", view.Count(int(s.Uses), "use", "uses"))
		}
		if s.Left {
			w.Printf("  (named with --leave)")
		}
		w.Println()
	}
}
